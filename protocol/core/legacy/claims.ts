import * as v from 'valibot';
import { idBytes, type Key16, type PopId } from '../ids.ts';
import { type Streams, streamProtocol } from '../ports/streams.ts';
import { messageCodec } from '../wire/codec.ts';
import { key16, popId, rows, uint } from '../wire/schemas.ts';

const FETCHERS_MAX = 2;

interface Claim {
  readonly key16: Key16;
  readonly needed: number;
  readonly failed: readonly PopId[];
}

/** PoPs of 0.2 and 0.3 have no parents. They ask the PoP that a hash of the key selects who fetches a file. */
export const CLAIM_PROTOCOL = streamProtocol({
  name: 'claim',
  id: '/presage/claim/1',
  concurrency: 128,
  request: messageCodec(
    'claim',
    v.strictTuple([key16, v.pipe(uint(FETCHERS_MAX), v.minValue(1)), rows(popId, FETCHERS_MAX)]),
    (claim: Claim) => [idBytes(claim.key16), claim.needed, claim.failed],
    ([key, needed, failed]) => ({ key16: key, needed, failed }),
  ),
  reply: messageCodec(
    'fetchers',
    rows(popId, FETCHERS_MAX),
    (fetchers: readonly PopId[]) => fetchers,
    (fetchers) => fetchers,
  ),
});

/** Tells each such PoP to fetch for itself. Without a reply, it would wait for this PoP to have the file. */
export const grantClaims = (streams: Streams): void => streams.handle(CLAIM_PROTOCOL, async (from) => [from]);
