import * as v from 'valibot';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { record } from '../core/wire/fields.ts';
import type { Value } from '../core/wire/packing.ts';
import { indexIn, key16, rows, siteId, text, uint } from '../core/wire/schemas.ts';

/** Maximum number of files in a call. */
export const USES_PER_CALL = 256;
export const REQUESTS_MAX = 0xffff;
export const LOCATION_NAME_MAX = 63;

/** Whether the caller stores a file. It is `new` if the origin has just sent or confirmed it. */
export const HOLDINGS = ['none', 'held', 'new'] as const;

const fileUse = record({
  key16,
  site: siteId,
  size: uint(),
  /** Requests of the caller's clients since its last call. */
  requests: uint(REQUESTS_MAX),
  holding: indexIn(HOLDINGS),
});
/** What a PoP tells the owner of a file. It names no URL. */
export type FileUse = Value<typeof fileUse>;

const whereabouts = {
  /** Empty if the PoP is in no location. */
  location: text(LOCATION_NAME_MAX),
  storageMiB: v.pipe(uint(), v.minValue(1)),
};
const locationCall = record({ ...whereabouts, uses: rows(fileUse, USES_PER_CALL) });
export type LocationCall = Value<typeof locationCall>;
/** How a PoP introduces itself. */
export type Whereabouts = Omit<LocationCall, 'uses'>;

const locationReply = record({
  ...whereabouts,
  /** The caller's files that the owner could not take. */
  unwanted: rows(key16, USES_PER_CALL),
});
export type LocationReply = Value<typeof locationReply>;

/** Finds the PoPs of a location, and reports files to their owner. It replies when it has taken those that it lacks. */
export const LOCATION_PROTOCOL = streamProtocol({
  name: 'location',
  id: '/presage/location/1',
  concurrency: 4,
  request: messageCodec('location call', locationCall),
  reply: messageCodec('location reply', locationReply),
});
