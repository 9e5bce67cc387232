import * as v from 'valibot';
import { streamProtocol } from '../../core/ports/streams.ts';
import { encode } from '../../core/wire/codec.ts';
import { rows, text, uint } from '../../core/wire/schemas.ts';
import type { ReplicationKind } from '../../placement/replication-accounts.ts';
import { AMOUNT_MAX, amount, mapCodec } from './messages.ts';
import { SITE_ROWS_MAX } from './site-messages.ts';

// The account of replication: what it has gained and cost, by site and day. Each PoP enters the figures of its own
// clients (`node/daemon/gains.ts`), and the PoP that an operator asks adds up those of all (`node/admin/monitor/gain.ts`).
//
// A replica is entered twice. Its fetch is a cost. Its first use is a gain: the wait for a miss, and the bytes that this
// miss would have fetched. So only replicas that no client has used remain as a cost.

export const DAY_MS = 86_400_000;
/** Number of days that a PoP keeps. Days are those of UTC. */
export const DAYS_MAX = 28;
const FIGURES_MAX = 64;

/**
 * The RPC method `gain` describes the figures. A kind of replication names the time that it has saved, ms.
 * With `Bytes` it names the size of its replicas, and with `Used` the size of those that a client has requested.
 */
export type GainFigure =
  | ReplicationKind
  | `${ReplicationKind}${'Bytes' | 'Used'}`
  | 'requests'
  | 'waitMs'
  | 'originBytes'
  | 'uses'
  | 'replicatedPeerBytes'
  | 'replicatedOriginBytes'
  | 'replacedPeerBytes'
  | 'replacedOriginBytes'
  | 'preloadUses'
  | 'preloadSavedMs'
  // These describe the present. They are added to the last day of a report, and never saved.
  | 'readyFiles'
  | 'readyRequests'
  | 'preloadFiles';
/** A missing figure is 0. */
export type GainTally = Partial<Record<GainFigure, number>>;

/** Adds `more` to `sum`, and returns that. */
export function addTally(sum: GainTally, more: GainTally): GainTally {
  for (const [name, value] of Object.entries(more) as [GainFigure, number][])
    if (value > 0) sum[name] = Math.min(AMOUNT_MAX, (sum[name] ?? 0) + value);
  return sum;
}

/** A list of pairs, so that a later release can add figures. */
const tally = v.pipe(
  rows(v.tuple([v.pipe(text(32), v.regex(/^[a-z][A-Za-z]*$/)), amount]), FIGURES_MAX),
  v.transform((pairs): GainTally => Object.fromEntries(pairs)),
);
const siteTallies = rows(v.tuple([text(64), tally]), SITE_ROWS_MAX);
const asPairs = (sites: GainDay['sites']) => sites.map(([site, one]) => [site, Object.entries(one)]);

/** One day, as it is saved. */
export const gainDay = v.object({ day: v.number(), sites: siteTallies });
export type GainDay = v.InferOutput<typeof gainDay>;
export const writtenGainDay = ({ day, sites }: GainDay): unknown => ({ day, sites: asPairs(sites) });

const gainRequest = v.object({
  /** Null for all sites. */
  site: v.nullable(text(64)),
  /** The last day that counts, since 1970. PoPs thus add up the same days, also around midnight. */
  lastDay: uint(AMOUNT_MAX),
  days: uint(DAYS_MAX),
});
export type GainRequest = v.InferOutput<typeof gainRequest>;

/** The sums of each site over all days, and of each day over all sites, oldest first. */
const gainReport = v.object({ sites: siteTallies, days: rows(tally, DAYS_MAX) });
export type GainReport = v.InferOutput<typeof gainReport>;

const reportCodec = mapCodec('gain reply', gainReport, 1024 * SITE_ROWS_MAX, 4 * FIGURES_MAX * SITE_ROWS_MAX);

/** Requests what replication has gained and cost at a PoP. */
export const GAIN_PROTOCOL = streamProtocol<GainRequest, GainReport>({
  name: 'gain',
  id: '/presage/gain/1',
  concurrency: 4,
  request: mapCodec('gain request', gainRequest, 512),
  reply: {
    ...reportCodec,
    encode: ({ sites, days }) => encode({ sites: asPairs(sites), days: days.map(Object.entries) }),
  },
});

/** The account of one PoP. Times are Unix ms. */
export class GainLedger {
  /** A day takes the place of the one that was `DAYS_MAX` earlier. A clock that jumps thus costs one day, not all. */
  readonly #places = new Map<number, { readonly day: number; readonly sites: Map<string, GainTally> }>();
  readonly #changed = new Set<number>();

  add(site: string, now: number, figures: GainTally): void {
    const day = Math.floor(now / DAY_MS);
    const place = day % DAYS_MAX;
    const held = this.#places.get(place);
    const sites = held?.day === day ? held.sites : new Map<string, GainTally>();
    this.#places.set(place, { day, sites });
    this.#changed.add(place);
    if (sites.has(site) || sites.size < SITE_ROWS_MAX)
      sites.set(site, addTally(sites.get(site) ?? {}, figures));
  }

  /** Adds a day of an earlier run to what this one has entered. */
  restore({ day, sites }: GainDay): void {
    const place = day % DAYS_MAX;
    const held = this.#places.get(place);
    if (!held) this.#places.set(place, { day, sites: new Map(sites) });
    else if (held.day === day) for (const [site, figures] of sites) this.add(site, day * DAY_MS, figures);
  }

  /** Returns the days to save, whose keys repeat over time. */
  takeChanged(): [string, GainDay][] {
    const changed = [...this.#places].filter(([place]) => this.#changed.delete(place));
    return changed.map(([place, { day, sites }]) => [String(place), { day, sites: [...sites] }]);
  }

  /** `present`: further figures of the last day, by site. */
  report({ site: wanted, lastDay, days: length }: GainRequest, present: GainDay['sites'] = []): GainReport {
    const sites = new Map<string, GainTally>();
    const days = Array.from({ length }, (_, index) => {
      const day = lastDay - length + 1 + index;
      const held = this.#places.get(day % DAYS_MAX);
      const sum: GainTally = {};
      for (const [site, figures] of [
        ...(held?.day === day ? held.sites : []),
        ...(day === lastDay ? present : []),
      ]) {
        if (site !== (wanted ?? site)) continue;
        addTally(sum, figures);
        sites.set(site, addTally(sites.get(site) ?? {}, figures));
      }
      return sum;
    });
    return { sites: [...sites].slice(-SITE_ROWS_MAX), days };
  }
}
