import { EXPIRED, PLAYABLE, type ReplicationReport } from '../../../../protocol/admin/monitoring/messages.ts';
import type { Key16 } from '../../../../protocol/core/ids.ts';
import { isPlaylist } from '../../../http/prefetch/film.ts';
import type { Naming } from './names.ts';

/** One resource at one PoP. `report` is undefined if the PoP has not replied. */
interface Reported {
  readonly pop: { readonly name: string };
  readonly report: ReplicationReport | undefined;
}

export interface PlacementSource {
  placements(keys: readonly Key16[]): Promise<ReadonlyMap<Key16, readonly Reported[]>>;
}

export const NEEDS_CORS =
  'players on another host will miss the cache; if you have any, list their websites in `cors` of the site';

export const isExpired = ({ report }: Reported): boolean =>
  report?.state === 'held' && report.detail === EXPIRED;

const isFresh = (one: Reported): boolean =>
  one.report?.state === 'ahead' || (one.report?.state === 'held' && !isExpired(one));

/** Returns at how many PoPs the first client of an announced resource gets hits, and why others will not by waiting. */
export function readinessOf(
  { names, store }: Pick<Naming, 'names' | 'store'>,
  key16: Key16,
  all: readonly Reported[],
): { readonly readyAt: number; readonly obstacle: string | null; readonly warning: string | null } {
  const [own] = store.replicas.get(key16);
  const playable = all.filter(({ report }) => report?.detail === PLAYABLE);
  const isFilm = playable.length > 0 || isPlaylist(names.get(key16)?.key ?? own?.key ?? '', own?.headers);
  const fresh = all.filter(isFresh);
  const ready = isFilm ? playable : fresh;
  const missing = all.find(({ report }) => report?.state === 'missing')?.report?.detail;
  const bare = ready.length < fresh.length ? 'a PoP has only the playlist' : null;
  const warning = all.some(({ report }) => report?.needsCors) ? NEEDS_CORS : null;
  return { readyAt: ready.length, obstacle: missing ?? bare, warning };
}
