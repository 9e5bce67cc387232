import { hash } from 'node:crypto';
import * as v from 'valibot';
import { type Genesis, genesisBytes } from '../../cluster/membership/genesis.ts';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { orUndefined, record } from '../../core/wire/fields.ts';
import { pack, type Value } from '../../core/wire/packing.ts';
import { popId, rows, sha256, uint } from '../../core/wire/schemas.ts';
import { type Cert, type Digest, MAX_ROSTER } from './messages.ts';
import type { Quorum } from './quorum.ts';

const headerRow = record({
  height: v.pipe(uint(), v.minValue(1)),
  /** Hash of the previous header; at height 1, of the genesis. */
  previous: sha256,
  /** The proposals that count, in ascending order of slots. */
  included: rows(v.strictTuple([uint(MAX_ROSTER - 1), sha256]), MAX_ROSTER),
  /** SHA-256 of the state after this height. */
  stateHash: sha256,
  /** The roster from the next height on, if this height changes it; sorted. */
  roster: orUndefined(v.pipe(rows(popId, MAX_ROSTER), v.minLength(1))),
});
/** The decision of one height, the same at all correct PoPs. */
export type Header = Value<typeof headerRow>;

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

/** COMMITs sign the hash of these bytes. */
export const encodeHeader = (header: Header): Uint8Array => encode(pack(headerRow, header));

/** Throws `WIRE_*`. */
export function decodeHeader(data: Uint8Array): Header {
  const header = decode(data, {
    name: 'header',
    maxBytes: 128 * 1024,
    depth: 3,
    elements: 8 + 4 * MAX_ROSTER,
    schema: headerRow,
  });
  const { roster } = header;
  if (roster && inSlotOrder(roster).some((pop, slot) => pop !== roster[slot])) {
    throw new PresageError('WIRE_SCHEMA', 'header: the roster is not sorted');
  }
  return header;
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
