import * as v from 'valibot';
import { idBytes, type Key16, type RegionId } from '../core/ids.ts';
import { gossipTopic } from '../core/ports/gossip.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { key16, regionId, rows, uint } from '../core/wire/schemas.ts';

/** Future demand that an operator announces, such as that of a product launch or a live event. */
export interface Announcement {
  readonly key16: Key16;
  /** Demand time at which demand begins, ms. */
  readonly at: number;
  /** Requests expected in the first hour. */
  readonly expect: number;
  /** The region that the demand comes from; undefined for all. */
  readonly region: RegionId | undefined;
  /** Bytes per second of all its clients. Other PoPs learn it from the routing report, not from this topic. */
  readonly bandwidth?: number | undefined;
}

/** Maximum number of announcements in one message, and of active ones of one PoP. */
export const ANNOUNCEMENTS_MAX = 256;

/** Announcements of one PoP's operator. The PoP resends them until their time has passed. */
export const ANNOUNCEMENT_TOPIC = gossipTopic({
  name: 'announcement',
  id: 'announcement/1',
  flood: false,
  // `[1, [[key16, at, expect, region | nil]…]]`
  message: messageCodec(
    'announcement',
    v.strictTuple([
      v.literal(1),
      rows(v.strictTuple([key16, uint(), uint(0x7fff_ffff), v.nullable(regionId)]), ANNOUNCEMENTS_MAX),
    ]),
    (list: readonly Announcement[]) => [
      1,
      list.slice(0, ANNOUNCEMENTS_MAX).map((a) => [idBytes(a.key16), a.at, a.expect, a.region ?? null]),
    ],
    ([, list]) =>
      list.map(
        ([key, at, expect, region]): Announcement => ({
          key16: key,
          at,
          expect,
          region: region ?? undefined,
        }),
      ),
  ),
});

/** Asks a PoP to drop all announcements of a resource. The reply says whether one of them was its own. */
export const CANCELLATION_PROTOCOL = streamProtocol({
  name: 'cancellation',
  id: '/presage/cancellation/1',
  concurrency: 4,
  request: messageCodec(
    'cancellation',
    v.strictTuple([key16]),
    (key: Key16) => [idBytes(key)],
    ([key]): Key16 => key,
  ),
  reply: messageCodec(
    'cancellation reply',
    v.strictTuple([v.boolean()]),
    (wasOwn: boolean) => [wasOwn],
    ([wasOwn]) => wasOwn,
  ),
});
