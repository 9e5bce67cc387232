import type { ListedAnnouncement } from '../../../actors/forecasts/announcer.ts';
import { findName, learnName } from '../../../actors/services/names/name-finder.ts';
import type { Trend, Trending } from '../../../forecasting/signals/trends.ts';
import { ROWS_MAX } from '../../../protocol/admin/monitoring/messages.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { Announcement } from '../../../protocol/demand/announcement.ts';
import { extensionPattern } from '../../../protocol/sites/file-types.ts';
import { ASK_MS } from '../rpc/methods/method.ts';
import { keysOf } from '../rpc/results/names.ts';
import { type MonitorParts, realTime } from './parts.ts';
import type { MonitoredPopState } from './pops.ts';

/** Maximum number of rising resources among which the rows are chosen. */
const CANDIDATES_MAX = 50;
const ANNOUNCED_MAX = 3;
/** Announcements that start later are not listed as rising yet, real ms. */
const SOON_MS = 3_600_000;
const SEGMENT = new RegExp(`^(.*/)[^/?]*${extensionPattern('streamed')}(?:[?]|$)`);

/** Returns the announcements of all PoPs, earliest first, in real time. */
export async function announcements(parts: Pick<MonitorParts, 'actors' | 'demand'>): Promise<Announcement[]> {
  const all = await parts.actors.announcer.ask<readonly ListedAnnouncement[]>(
    (reply) => ({ type: 'list', reply }),
    ASK_MS,
  );
  return all.map((one) => ({ ...one, at: realTime(parts, one.at) })).sort((a, b) => a.at - b.at);
}

export async function trends({ actors }: Pick<MonitorParts, 'actors'>): Promise<readonly Trend[]> {
  const trending = await actors.forecaster.ask<Trending>(
    (reply) => ({ type: 'trending', limit: CANDIDATES_MAX, region: undefined, reply }),
    ASK_MS,
  );
  return trending.trends;
}

/** Returns the key of a resource, or its key16 for now while other PoPs are asked for the key in the background. */
export function keyOf(
  parts: Pick<MonitorParts, 'audience' | 'names' | 'peers' | 'sites' | 'store' | 'streams'>,
  key16: Key16,
): string {
  const { audience, names, peers, store, streams } = parts;
  const { key } = keysOf(parts, key16);
  if (key !== key16) return key;
  void findName(key16, {
    streams,
    peers,
    holders: () => store.replicas.holders(key16, peers.connected()),
    nameOf: () => names.get(key16),
    learn: (_, found) => learnName(parts, audience, key16, found),
  });
  return key;
}

/** Signs that the demand for resources rises. */
export interface Signs {
  readonly pops: readonly MonitoredPopState[];
  readonly trends: readonly Trend[];
  readonly announcements: readonly Announcement[];
}

/** Chooses the rows of rising resources: new bursts, trends, then announcements. Segments of a stream share a row. */
export function risingResources(signs: Signs, now: number, nameOf: (key16: Key16) => string) {
  const bursts = signs.pops
    .flatMap(({ isUp, report }) => (isUp && report?.bursts) || [])
    .sort((a, b) => b.at - a.at);
  const announced = new Set(
    signs.announcements
      .filter(({ at }) => at < now + SOON_MS)
      .slice(0, ANNOUNCED_MAX)
      .map(({ key16 }) => key16),
  );
  const rising = [...new Set([...bursts, ...signs.trends].map(({ key16 }) => key16))]
    .filter((key16) => !announced.has(key16))
    .slice(0, CANDIDATES_MAX);
  const groups = [...Map.groupBy(rising, (key16) => SEGMENT.exec(nameOf(key16))?.[1] ?? key16).values()];
  return [...groups.slice(0, ROWS_MAX - announced.size), ...[...announced].map((key16) => [key16])].flatMap(
    ([key16, ...siblings]) => (key16 ? [{ key16, siblings: siblings.length }] : []),
  );
}
