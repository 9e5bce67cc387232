import * as v from 'valibot';
import { type Streams, streamProtocol } from '../ports/streams.ts';
import { messageCodec } from '../wire/codec.ts';
import { record } from '../wire/fields.ts';
import { key16, popId, rows, uint } from '../wire/schemas.ts';

const FETCHERS_MAX = 2;

/** Tells PoPs of 0.2 and 0.3, which have no parents, who fetches a file. They ask the PoP that a hash of the key selects. */
export const CLAIM_PROTOCOL = streamProtocol({
  name: 'claim',
  id: '/presage/claim/1',
  concurrency: 128,
  request: messageCodec(
    'claim',
    record({ key16, needed: v.pipe(uint(FETCHERS_MAX), v.minValue(1)), failed: rows(popId, FETCHERS_MAX) }),
  ),
  reply: messageCodec('fetchers', rows(popId, FETCHERS_MAX)),
});

/** Tells each such PoP to fetch for itself. Without a reply, it would wait for this PoP to have the file. */
export const grantClaims = (streams: Streams): void => streams.handle(CLAIM_PROTOCOL, async (from) => [from]);
