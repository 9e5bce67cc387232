import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { gossipTopic } from '../../core/ports/gossip.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { type Codec, messageCodec, opaque } from '../../core/wire/codec.ts';
import { ofKind, orUndefined, record } from '../../core/wire/fields.ts';
import { within } from '../../core/wire/limits.ts';
import { converted, oneOf, same, type Value } from '../../core/wire/packing.ts';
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

const height = v.pipe(uint(), v.minValue(1));
const slot = uint(MAX_ROSTER - 1);
const signature = bytes(64, 64);
const bits = bytes(MAX_ROSTER / 8);
const slotDigests = rows(v.strictTuple([slot, sha256]), MAX_ROSTER);
export const certSchema = rows(v.strictTuple([slot, signature]), MAX_ROSTER);
const certified = v.strictTuple([bytes(MAX_HEADER_BYTES), certSchema]);

/** Maximum size of a gossip message and of a direct one, bytes. */
const GOSSIP_BYTES = 64 * 1024;
const DIRECT_BYTES = 16 << 20;

const proposal = {
  code: v.literal(1),
  height,
  id: sha256,
  /** Size of the body, bytes. */
  length: uint(MAX_BODY_BYTES),
  signature,
};
const withoutBody = ofKind('propose', proposal);
export type ProposeMessage = Value<typeof withoutBody> & { readonly body: Uint8Array | undefined };
const propose = converted(
  oneOf([withoutBody, ofKind('propose', { ...proposal, body: bytes(64 * 1024) })], (one) =>
    'body' in one && one.body ? 1 : 0,
  ),
  (message): ProposeMessage => ({ body: undefined, ...message }),
  same,
);

const echo = ofKind('echo', { code: v.literal(2), height, echoes: slotDigests });
export type EchoMessage = Value<typeof echo>;

/** Slots of one block, counted from its first one, and the SHA-256 of their ids in slot order. */
export type EchoBlock = readonly [block: number, slots: Bitfield, hash: Digest];
const BLOCKS = MAX_ROSTER / ECHO_BLOCK_SLOTS;
const block = v.strictTuple([uint(BLOCKS - 1), bytes(ECHO_BLOCK_SLOTS / 8, ECHO_BLOCK_SLOTS / 8), sha256]);
const compactEcho = ofKind('compact-echo', { code: v.literal(9), height, blocks: rows(block, BLOCKS) });
/** An ECHO with digests instead of ids. Receivers resolve it with the PROPOSEs that they have. */
export type CompactEchoMessage = Value<typeof compactEcho>;

const voteRow = ofKind('vote', {
  code: v.literal(3),
  height,
  /** Rises with each message that has new votes. */
  seq: uint(),
  /** READY for the id in the sender's ECHO. */
  ready: bits,
  /** READY for another id. */
  alternative: slotDigests,
  rounds: rows(v.strictTuple([bits, bits, bits, bits]), MAX_ROUNDS),
  zero: bits,
  one: bits,
  commit: orUndefined(record({ hash: sha256, signature })),
});
export interface VoteMessage extends Omit<Value<typeof voteRow>, 'zero' | 'one'> {
  readonly decided: readonly [zero: Bitfield, one: Bitfield];
}
const vote = converted(
  voteRow,
  ({ zero, one, ...message }): VoteMessage => ({ ...message, decided: [zero, one] }),
  (message) => ({ ...message, zero: message.decided[0], one: message.decided[1] }),
);

const sync = ofKind('sync', { code: v.literal(4), height });
const bodyRequest = ofKind('body-request', { code: v.literal(5), id: sha256 });
const body = ofKind('body', { code: v.literal(6), id: sha256, bytes: bytes(MAX_BODY_BYTES) });
const join = ofKind('join', { code: v.literal(8), operation: bytes(MAX_OPERATION_BYTES, 1) });

const decision = ofKind('decision', {
  code: v.literal(7),
  /** Headers that change the roster, from the requested height up to the tip, which is not included. */
  headers: rows(certified, MAX_HEADERS),
  /** The state after the tip. */
  snapshot: bytes(MAX_SNAPSHOT_BYTES),
  tip: orUndefined(certified),
  /**
   * The requested height, and the highest `seq` of the receiver's votes that the sender has there, 0 if none. A PoP
   * with a restored backup recognizes it by this.
   */
  held: v.strictTuple([uint(), uint()]),
});
export type DecisionMessage = Value<typeof decision>;

/** Messages sent over gossip. */
export type ConsensusGossip = ProposeMessage | EchoMessage | CompactEchoMessage | VoteMessage;
/** Messages sent directly from one PoP to another. */
export type ConsensusDirect = Value<
  typeof sync | typeof bodyRequest | typeof body | typeof decision | typeof join
>;
export type ConsensusMessage = ConsensusGossip | ConsensusDirect;

const GOSSIP: ReadonlySet<ConsensusMessage['kind']> = new Set(['propose', 'echo', 'compact-echo', 'vote']);
export const isGossip = (message: ConsensusMessage): message is ConsensusGossip => GOSSIP.has(message.kind);

/** In the order of their codes, from 1. Each has its own limits, which apply before it is decoded. */
const CODECS: Readonly<Record<ConsensusMessage['kind'], Codec<ConsensusMessage>>> = {
  propose: messageCodec('PROPOSE', within(GOSSIP_BYTES, propose)),
  echo: messageCodec('ECHO', echo),
  vote: messageCodec('VOTE', within(GOSSIP_BYTES, vote)),
  sync: messageCodec('SYNC', sync),
  'body-request': messageCodec('BODY_REQ', bodyRequest),
  body: messageCodec('BODY', body),
  decision: messageCodec('DECISION', within(DIRECT_BYTES, decision)),
  join: messageCodec('JOIN', join),
  'compact-echo': messageCodec('compact ECHO', compactEcho),
};
const BY_CODE = [undefined, ...Object.values(CODECS)];

/** Proposals and votes. They are opaque here because the planner's thread decodes them. */
export const CONSENSUS_TOPIC = gossipTopic({
  name: 'agree',
  id: 'agree/2',
  flood: false,
  message: opaque(GOSSIP_BYTES),
});

/** Carries the bodies of proposals, decisions, and requests for them. The planner's thread decodes them. The reply is empty. */
export const CONSENSUS_PROTOCOL = streamProtocol({
  name: 'agreeSync',
  id: '/presage/agree-sync/1',
  concurrency: 16,
  request: opaque(DIRECT_BYTES),
  reply: opaque(0),
});

export const encodeConsensus = (message: ConsensusMessage): Uint8Array =>
  CODECS[message.kind].encode(message);

/** Throws `WIRE_*`. */
export function decodeConsensus(data: Uint8Array): ConsensusMessage {
  // MessagePack encodes an array of fewer than 16 elements as 0x90 + length. The first element is the code.
  if ((data[0] ?? 0) >> 4 !== 9) throw new PresageError('WIRE_SCHEMA', 'consensus: not a message');
  const codec = BY_CODE[data[1] ?? 0];
  if (!codec) throw new PresageError('WIRE_SCHEMA', 'consensus: unknown kind of message');
  return codec.decode(data);
}
