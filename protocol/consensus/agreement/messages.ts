import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { gossipTopic } from '../../core/ports/gossip.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { decode, encode, messageSpec, opaque } from '../../core/wire/codec.ts';
import { within } from '../../core/wire/limits.ts';
import { bytes, rows, sha256, uint } from '../../core/wire/schemas.ts';
import type { Bitfield } from './bitfield.ts';

/** Maximum number of PoPs in a roster, a multiple of eight. */
export const MAX_ROSTER = 512;
/** Maximum number of rounds of a binary agreement. The longest in any simulation had 14. */
export const MAX_ROUNDS = 250;
/** Maximum size of a proposal's body. In a large roster, `bodyLimit` is lower. */
export const MAX_BODY_BYTES = 256 * 1024;
/** Maximum size of a snapshot of the decided state. */
export const MAX_SNAPSHOT_BYTES = 12 << 20;
/** Maximum number of headers in one DECISION. */
export const MAX_HEADERS = 1024;
/**
 * Number of slots that share a digest in a compact ECHO. A member that sends two proposals invalidates only its block.
 */
export const ECHO_BLOCK_SLOTS = 64;
const MAX_HEADER_BYTES = 128 * 1024;
const MAX_OPERATION_BYTES = 4096;

/** SHA-256 as 64 lower-case hex digits in memory, 32 bytes on the wire. */
export type Digest = string;
/** A slot and the digest of the body proposed in it. */
export type SlotDigest = readonly [slot: number, id: Digest];
/** Votes of one round: BVAL(0), BVAL(1), AUX(0), AUX(1). */
export type RoundVotes = readonly [Bitfield, Bitfield, Bitfield, Bitfield];
/** A certificate: signatures of a header's COMMITs, by slot. */
export type Cert = readonly (readonly [slot: number, signature: Uint8Array])[];
/** An encoded header with its certificate. */
export type Certified = readonly [header: Uint8Array, cert: Cert];

export interface ProposeMessage {
  readonly kind: 'propose';
  readonly height: number;
  readonly id: Digest;
  /** Size of the body, bytes. */
  readonly length: number;
  readonly signature: Uint8Array;
  readonly body: Uint8Array | undefined;
}
export interface EchoMessage {
  readonly kind: 'echo';
  readonly height: number;
  readonly echoes: readonly SlotDigest[];
}
/** Slots of one block, counted from its first one, and the SHA-256 of their ids in slot order. */
export type EchoBlock = readonly [block: number, slots: Bitfield, hash: Digest];
/** An ECHO with digests instead of ids. Receivers resolve it with the PROPOSEs that they have. */
export interface CompactEchoMessage {
  readonly kind: 'compact-echo';
  readonly height: number;
  readonly blocks: readonly EchoBlock[];
}
export interface VoteMessage {
  readonly kind: 'vote';
  readonly height: number;
  /** Rises with each message that has new votes. */
  readonly seq: number;
  /** READY for the id in the sender's ECHO. */
  readonly ready: Bitfield;
  /** READY for another id. */
  readonly alternative: readonly SlotDigest[];
  readonly rounds: readonly RoundVotes[];
  readonly decided: readonly [zero: Bitfield, one: Bitfield];
  readonly commit: { readonly hash: Digest; readonly signature: Uint8Array } | undefined;
}
/** Messages sent over gossip. */
export type ConsensusGossip = ProposeMessage | EchoMessage | CompactEchoMessage | VoteMessage;

export interface DecisionMessage {
  readonly kind: 'decision';
  /** Headers that change the roster, from the requested height up to the tip, which is not included. */
  readonly headers: readonly Certified[];
  /** The state after the tip. */
  readonly snapshot: Uint8Array;
  readonly tip: Certified | undefined;
  /**
   * The requested height, and the highest `seq` of the receiver's votes that the sender has there, 0 if none. A PoP
   * with a restored backup recognizes it by this.
   */
  readonly held: readonly [height: number, seq: number];
}
/** Messages sent directly from one PoP to another. */
export type ConsensusDirect =
  | { readonly kind: 'sync'; readonly height: number }
  | { readonly kind: 'body-request'; readonly id: Digest }
  | { readonly kind: 'body'; readonly id: Digest; readonly bytes: Uint8Array }
  | DecisionMessage
  | { readonly kind: 'join'; readonly operation: Uint8Array };

export type ConsensusMessage = ConsensusGossip | ConsensusDirect;

const GOSSIP: ReadonlySet<ConsensusMessage['kind']> = new Set(['propose', 'echo', 'compact-echo', 'vote']);
export const isGossip = (message: ConsensusMessage): message is ConsensusGossip => GOSSIP.has(message.kind);

const height = v.pipe(uint(), v.minValue(1));
const slot = uint(MAX_ROSTER - 1);
const signature = bytes(64, 64);
const bits = bytes(MAX_ROSTER / 8);
const slotDigests = rows(v.strictTuple([slot, sha256]), MAX_ROSTER);
export const certSchema = rows(v.strictTuple([slot, signature]), MAX_ROSTER);
const certified = v.strictTuple([bytes(MAX_HEADER_BYTES), certSchema]);

const proposeSchema = v.union([
  v.strictTuple([v.literal(1), height, sha256, uint(MAX_BODY_BYTES), signature]),
  v.strictTuple([v.literal(1), height, sha256, uint(MAX_BODY_BYTES), signature, bytes(64 * 1024)]),
]);
const echoSchema = v.strictTuple([v.literal(2), height, slotDigests]);
const blockBytes = ECHO_BLOCK_SLOTS / 8;
const compactSchema = v.strictTuple([
  v.literal(9),
  height,
  rows(
    v.strictTuple([uint(MAX_ROSTER / ECHO_BLOCK_SLOTS - 1), bytes(blockBytes, blockBytes), sha256]),
    MAX_ROSTER / ECHO_BLOCK_SLOTS,
  ),
]);
const voteSchema = v.strictTuple([
  v.literal(3),
  height,
  uint(),
  bits,
  slotDigests,
  rows(v.strictTuple([bits, bits, bits, bits]), MAX_ROUNDS),
  bits,
  bits,
  v.nullable(v.strictTuple([sha256, signature])),
]);
const syncSchema = v.strictTuple([v.literal(4), height]);
const bodyRequestSchema = v.strictTuple([v.literal(5), sha256]);
const bodySchema = v.strictTuple([v.literal(6), sha256, bytes(MAX_BODY_BYTES)]);
const decisionSchema = v.strictTuple([
  v.literal(7),
  rows(certified, MAX_HEADERS),
  bytes(MAX_SNAPSHOT_BYTES),
  v.nullable(certified),
  v.strictTuple([uint(), uint()]),
]);
const joinSchema = v.strictTuple([v.literal(8), bytes(MAX_OPERATION_BYTES, 1)]);

/** Maximum size of a gossip message and of a direct one, bytes. */
const GOSSIP_BYTES = 64 * 1024;
const DIRECT_BYTES = 16 << 20;

const PROPOSE = messageSpec('PROPOSE', within(GOSSIP_BYTES, proposeSchema));
const ECHO = messageSpec('ECHO', echoSchema);
const COMPACT_ECHO = messageSpec('compact ECHO', compactSchema);
const VOTE = messageSpec('VOTE', within(GOSSIP_BYTES, voteSchema));
const SYNC = messageSpec('SYNC', syncSchema);
const BODY_REQUEST = messageSpec('BODY_REQ', bodyRequestSchema);
const BODY = messageSpec('BODY', bodySchema);
const DECISION = messageSpec('DECISION', within(DIRECT_BYTES, decisionSchema));
const JOIN = messageSpec('JOIN', joinSchema);

/** Proposals and votes. They are opaque here because the planner's thread decodes them. */
export const CONSENSUS_TOPIC = gossipTopic({
  name: 'agree',
  id: 'agree/2',
  flood: false,
  message: opaque(GOSSIP_BYTES),
});

/** Bodies, decisions and requests for them, also decoded in the planner's thread. The reply is empty. */
export const CONSENSUS_PROTOCOL = streamProtocol({
  name: 'agreeSync',
  id: '/presage/agree-sync/1',
  concurrency: 16,
  request: opaque(DIRECT_BYTES),
  reply: opaque(0),
});

const raw = (id: Digest): Uint8Array => Buffer.from(id, 'hex');
const rawPairs = (pairs: readonly SlotDigest[]) => pairs.map(([at, id]) => [at, raw(id)]);

export function encodeConsensus(message: ConsensusMessage): Uint8Array {
  switch (message.kind) {
    case 'propose': {
      const { height: h, id, length, signature: sig, body } = message;
      return encode(body ? [1, h, raw(id), length, sig, body] : [1, h, raw(id), length, sig]);
    }
    case 'echo':
      return encode([2, message.height, rawPairs(message.echoes)]);
    case 'compact-echo':
      return encode([9, message.height, message.blocks.map(([at, slots, hash]) => [at, slots, raw(hash)])]);
    case 'vote': {
      const { height: h, seq, ready, alternative, rounds, decided, commit } = message;
      const signed = commit ? [raw(commit.hash), commit.signature] : null;
      return encode([3, h, seq, ready, rawPairs(alternative), rounds, decided[0], decided[1], signed]);
    }
    case 'sync':
      return encode([4, message.height]);
    case 'body-request':
      return encode([5, raw(message.id)]);
    case 'body':
      return encode([6, raw(message.id), message.bytes]);
    case 'decision':
      return encode([7, message.headers, message.snapshot, message.tip ?? null, message.held]);
    case 'join':
      return encode([8, message.operation]);
  }
}

/** Throws `WIRE_*`. */
export function decodeConsensus(data: Uint8Array): ConsensusMessage {
  // MessagePack encodes an array of fewer than 16 elements as 0x90 + length. The first element is the kind.
  if ((data[0] ?? 0) >> 4 !== 9) throw new PresageError('WIRE_SCHEMA', 'consensus: not a message');
  switch (data[1]) {
    case 1: {
      const [, h, id, length, sig, body] = decode(data, PROPOSE);
      return { kind: 'propose', height: h, id, length, signature: sig, body };
    }
    case 2: {
      const [, h, echoes] = decode(data, ECHO);
      return { kind: 'echo', height: h, echoes };
    }
    case 3: {
      const [, h, seq, ready, alternative, rounds, zero, one, signed] = decode(data, VOTE);
      const commit = signed ? { hash: signed[0], signature: signed[1] } : undefined;
      return { kind: 'vote', height: h, seq, ready, alternative, rounds, decided: [zero, one], commit };
    }
    case 4:
      return { kind: 'sync', height: decode(data, SYNC)[1] };
    case 5:
      return { kind: 'body-request', id: decode(data, BODY_REQUEST)[1] };
    case 6: {
      const [, id, body] = decode(data, BODY);
      return { kind: 'body', id, bytes: body };
    }
    case 7: {
      const [, headers, snapshot, tip, held] = decode(data, DECISION);
      return { kind: 'decision', headers, snapshot, tip: tip ?? undefined, held };
    }
    case 8:
      return { kind: 'join', operation: decode(data, JOIN)[1] };
    case 9: {
      const [, h, blocks] = decode(data, COMPACT_ECHO);
      return { kind: 'compact-echo', height: h, blocks };
    }
    default:
      throw new PresageError('WIRE_SCHEMA', 'consensus: unknown kind of message');
  }
}
