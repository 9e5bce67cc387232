import { hash } from 'node:crypto';
import * as v from 'valibot';
import { type Genesis, genesisBytes } from '../../cluster/membership/genesis.ts';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { popId, rows, sha256, uint } from '../../core/wire/schemas.ts';
import { type Cert, type Digest, MAX_ROSTER, type SlotDigest } from './messages.ts';
import type { Quorum } from './quorum.ts';

/** The decision of one height, the same at all correct PoPs. */
export interface Header {
  readonly height: number;
  /** Hash of the previous header; at height 1, of the genesis. */
  readonly previous: Digest;
  /** The proposals that count, in ascending order of slots. */
  readonly included: readonly SlotDigest[];
  /** SHA-256 of the state after this height. */
  readonly stateHash: Digest;
  /** The roster from the next height on, if this height changes it; sorted. */
  readonly roster: readonly PopId[] | undefined;
}

/** Signs with this PoP's key. */
export type SignMessage = (message: Uint8Array) => Uint8Array;
/** Whether `pop` signed `message`. Never throws. */
export type VerifyMessage = (pop: PopId, message: Uint8Array, signature: Uint8Array) => boolean;

export const digestOf = (data: Uint8Array): Digest => hash('sha256', data);
export const digestBytes = (digest: Digest): Uint8Array => Buffer.from(digest, 'hex');

/** chain(0): the `previous` hash of the first header. */
export const chainRoot = (genesis: Genesis): Digest => digestOf(genesisBytes(genesis));

/** Sorts peer ids in slot order, by their bytes. They are ASCII, so the order of strings is the same. */
export const inSlotOrder = (pops: Iterable<PopId>): PopId[] =>
  [...new Set(pops)].sort((a, b) => (a < b ? -1 : a > b ? 1 : 0));

const schema = v.strictTuple([
  v.pipe(uint(), v.minValue(1)),
  sha256,
  rows(v.strictTuple([uint(MAX_ROSTER - 1), sha256]), MAX_ROSTER),
  sha256,
  v.nullable(v.pipe(rows(popId, MAX_ROSTER), v.minLength(1))),
]);

/** `[h, prev, [[slot, id]…], stateHash, roster | nil]`. COMMITs sign the hash of these bytes. */
export function encodeHeader({ height, previous, included, stateHash, roster }: Header): Uint8Array {
  const slots = included.map(([slot, id]) => [slot, digestBytes(id)]);
  return encode([height, digestBytes(previous), slots, digestBytes(stateHash), roster ?? null]);
}

/** Throws `WIRE_*`. */
export function decodeHeader(data: Uint8Array): Header {
  const [height, previous, included, stateHash, roster] = decode(data, {
    name: 'header',
    maxBytes: 128 * 1024,
    depth: 3,
    elements: 8 + 4 * MAX_ROSTER,
    schema,
  });
  if (roster && inSlotOrder(roster).some((pop, slot) => pop !== roster[slot])) {
    throw new PresageError('WIRE_SCHEMA', 'header: the roster is not sorted');
  }
  return { height, previous, included, stateHash, roster: roster ?? undefined };
}

/** A height as a database key that sorts like the number. */
export const heightKey = (height: number): string => String(height).padStart(16, '0');

/** The bytes to sign. All fields have fixed lengths, so that no statement can pass for another. */
function statement(kind: 'propose' | 'commit', genesis: Genesis, height: number, hash: Digest): Uint8Array {
  const message = Buffer.alloc(8 + 32 + 8 + 32);
  message.write(kind, 'latin1');
  message.write(genesis, 8, 'hex');
  message.writeBigUInt64BE(BigInt(height), 40);
  message.write(hash, 48, 'hex');
  return message;
}

export const proposeStatement = (genesis: Genesis, height: number, id: Digest): Uint8Array =>
  statement('propose', genesis, height, id);
export const commitStatement = (genesis: Genesis, height: number, hash: Digest): Uint8Array =>
  statement('commit', genesis, height, hash);

/** The valid signatures of a certificate, one per slot, in ascending order. Stops at a quorum. */
export function validSignatures(
  cert: Cert,
  message: Uint8Array,
  roster: readonly PopId[],
  { quorum }: Quorum,
  verify: VerifyMessage,
): Cert {
  const valid = new Map<number, Uint8Array>();
  for (const [slot, signature] of cert) {
    if (valid.size >= quorum) break;
    const pop = roster[slot];
    if (pop && !valid.has(slot) && verify(pop, message, signature)) valid.set(slot, signature);
  }
  return [...valid].sort(([a], [b]) => a - b);
}
