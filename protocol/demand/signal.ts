import * as v from 'valibot';
import { idBytes, type Key16, type RegionId, type SiteId } from '../core/ids.ts';
import { gossipTopic } from '../core/ports/gossip.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { key16, regionId, rows, siteId, uint } from '../core/wire/schemas.ts';

/** How the author received a signal. Messages contain the index, so only append. */
export const SIGNAL_WAYS = ['webhook', 'rpc'] as const;
export type SignalWay = (typeof SIGNAL_WAYS)[number];

/** A sign of rising demand for a resource, as one PoP shares it with the others. */
export interface SharedSignal {
  readonly way: SignalWay;
  readonly key16: Key16;
  readonly site: SiteId;
  /** 1 or more, on the scale of its source. */
  readonly strength: number;
  /** Demand time, ms. */
  readonly at: number;
  /** The region that the signal is about; undefined for all. */
  readonly region: RegionId | undefined;
}

/** Maximum number of signals in one message. With the longest names, they take some 16 KiB. */
export const SIGNALS_MAX = 128;
const STRENGTH_MAX = 0x7fff_ffff;

/** Signals that one PoP has received from outside the cluster. */
export const SIGNAL_TOPIC = gossipTopic({
  name: 'signal',
  id: 'signal/1',
  flood: false,
  // `[1, [[way, key16, site, strength, at, region | nil]…]]`
  message: messageCodec(
    'signal',
    v.strictTuple([
      v.literal(1),
      rows(
        v.strictTuple([
          uint(SIGNAL_WAYS.length - 1),
          key16,
          siteId,
          v.pipe(uint(STRENGTH_MAX), v.minValue(1)),
          uint(),
          v.nullable(regionId),
        ]),
        SIGNALS_MAX,
      ),
    ]),
    (list: readonly SharedSignal[]) => [
      1,
      list
        .slice(0, SIGNALS_MAX)
        .map(({ way, key16: key, site, strength, at, region }) => [
          SIGNAL_WAYS.indexOf(way),
          idBytes(key),
          site,
          Math.max(1, Math.min(STRENGTH_MAX, Math.ceil(strength))),
          at,
          region ?? null,
        ]),
    ],
    ([, list]) =>
      list.map(
        ([way, key, site, strength, at, region]): SharedSignal => ({
          way: SIGNAL_WAYS[way] ?? 'webhook',
          key16: key,
          site,
          strength,
          at,
          region: region ?? undefined,
        }),
      ),
  ),
});
