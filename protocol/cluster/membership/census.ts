import { hash } from 'node:crypto';
import * as v from 'valibot';
import type { PopId } from '../../core/ids.ts';
import { streamProtocol } from '../../core/ports/streams.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { bytes, popId, rows } from '../../core/wire/schemas.ts';
import { popName } from './certificate.ts';

/** Maximum number of PoPs in a reply, and of clones in a message. */
export const CENSUS_POPS = 1024;
export const CENSUS_CLONES = 64;
const DIGEST_BYTES = 16;

export interface CensusCall {
  /** Whether the caller should get new clients. */
  readonly isReady: boolean;
  /** The PoPs that the caller itself has met on several machines. */
  readonly clones: readonly PopId[];
  /** `censusDigest` of the PoPs that may be serving, including the caller. */
  readonly digest: Uint8Array;
}

export interface CensusReply {
  readonly clones: readonly PopId[];
  /** The other PoPs that may be serving, with their names if known. Empty if the digests are equal. */
  readonly pops: readonly (readonly [pop: PopId, name: string | null])[];
}

export const censusDigest = (pops: readonly PopId[]): Uint8Array =>
  hash('sha256', pops.toSorted().join(), 'buffer').subarray(0, DIGEST_BYTES);

const clones = rows(popId, CENSUS_CLONES);

/** Compares which machines two PoPs know to be serving. */
export const CENSUS_PROTOCOL = streamProtocol({
  name: 'census',
  id: '/presage/census/1',
  concurrency: 4,
  request: messageCodec(
    'census call',
    v.strictTuple([v.boolean(), clones, bytes(DIGEST_BYTES, DIGEST_BYTES)]),
    (call: CensusCall) => [call.isReady, call.clones, call.digest],
    ([isReady, cloned, digest]): CensusCall => ({ isReady, clones: cloned, digest }),
  ),
  reply: messageCodec(
    'census reply',
    v.strictTuple([clones, rows(v.strictTuple([popId, v.nullable(popName)]), CENSUS_POPS)]),
    (reply: CensusReply) => [reply.clones, reply.pops],
    ([cloned, pops]): CensusReply => ({ clones: cloned, pops }),
  ),
});
