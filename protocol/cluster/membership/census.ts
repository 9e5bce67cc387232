import { hash } from 'node:crypto';
import * as v from 'valibot';
import type { PopId } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { record } from '../../core/wire/fields.ts';
import type { Value } from '../../core/wire/packing.ts';
import { bytes, popId, rows } from '../../core/wire/schemas.ts';
import { popName } from './certificate.ts';

/** Maximum number of PoPs in a reply, and of clones in a message. */
export const CENSUS_POPS = 1024;
export const CENSUS_CLONES = 64;
const DIGEST_BYTES = 16;

export const censusDigest = (pops: readonly PopId[]): Uint8Array =>
  hash('sha256', pops.toSorted().join(), 'buffer').subarray(0, DIGEST_BYTES);

const clones = rows(popId, CENSUS_CLONES);

const censusCall = record({
  /** Whether the caller should get new clients. */
  isReady: v.boolean(),
  /** The PoPs that the caller itself has met on several machines. */
  clones,
  /** `censusDigest` of the PoPs that may be serving, including the caller. */
  digest: bytes(DIGEST_BYTES, DIGEST_BYTES),
});
export type CensusCall = Value<typeof censusCall>;

const censusReply = record({
  clones,
  /** The other PoPs that may be serving, with their names if known. Empty if the digests are equal. */
  pops: rows(v.strictTuple([popId, v.nullable(popName)]), CENSUS_POPS),
});
export type CensusReply = Value<typeof censusReply>;

/** Compares which machines two PoPs know to be serving. */
export const CENSUS_PROTOCOL = streamProtocol({
  name: 'census',
  id: '/presage/census/1',
  concurrency: 4,
  request: messageCodec('census call', censusCall),
  reply: messageCodec('census reply', censusReply),
});
