import * as v from 'valibot';
import { idBytes, type Key16, type SiteId } from '../core/ids.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { key16, rows, siteId, text, uint } from '../core/wire/schemas.ts';

/** Maximum number of files in a call. */
export const USES_PER_CALL = 256;
export const REQUESTS_MAX = 0xffff;
export const LOCATION_NAME_MAX = 63;

/** Whether the caller stores a file. It is `new` if the origin has just sent or confirmed it. */
export const HOLDINGS = ['none', 'held', 'new'] as const;

/** What a PoP tells the owner of a file. It names no URL. */
export interface FileUse {
  readonly key16: Key16;
  readonly site: SiteId;
  readonly size: number;
  /** Requests of the caller's clients since its last call. */
  readonly requests: number;
  readonly holding: (typeof HOLDINGS)[number];
}

/** How a PoP introduces itself. */
export interface Whereabouts {
  /** Empty if it is in no location. */
  readonly location: string;
  readonly storageMiB: number;
}

export interface LocationCall extends Whereabouts {
  readonly uses: readonly FileUse[];
}

export interface LocationReply extends Whereabouts {
  /** The caller's files that the owner could not take. */
  readonly unwanted: readonly Key16[];
}

const whereabouts = [text(LOCATION_NAME_MAX), v.pipe(uint(), v.minValue(1))] as const;
const use = v.strictTuple([key16, siteId, uint(), uint(REQUESTS_MAX), uint(HOLDINGS.length - 1)]);

/** Finds the PoPs of a location, and reports files to their owner. It replies when it has taken those that it lacks. */
export const LOCATION_PROTOCOL = streamProtocol({
  name: 'location',
  id: '/presage/location/1',
  concurrency: 4,
  request: messageCodec(
    'location call',
    v.strictTuple([...whereabouts, rows(use, USES_PER_CALL)]),
    ({ location, storageMiB, uses }: LocationCall) => [
      location,
      storageMiB,
      uses.map((one) => [
        idBytes(one.key16),
        one.site,
        one.size,
        one.requests,
        HOLDINGS.indexOf(one.holding),
      ]),
    ],
    ([location, storageMiB, uses]): LocationCall => ({
      location,
      storageMiB,
      uses: uses.map(([key, site, size, requests, holding]) => ({
        key16: key,
        site,
        size,
        requests,
        holding: HOLDINGS[holding] ?? 'none',
      })),
    }),
  ),
  reply: messageCodec(
    'location reply',
    v.strictTuple([...whereabouts, rows(key16, USES_PER_CALL)]),
    ({ location, storageMiB, unwanted }: LocationReply) => [location, storageMiB, unwanted.map(idBytes)],
    ([location, storageMiB, unwanted]): LocationReply => ({ location, storageMiB, unwanted }),
  ),
});
