import { EXPIRED, type ReplicationReport } from '../../../../protocol/admin/monitoring/messages.ts';
import type { Key16 } from '../../../../protocol/core/ids.ts';

/** One resource at one PoP. `report` is undefined if the PoP has not replied. */
interface Reported {
  readonly pop: { readonly name: string };
  readonly report: ReplicationReport | undefined;
}

export interface PlacementSource {
  placements(keys: readonly Key16[]): Promise<ReadonlyMap<Key16, readonly Reported[]>>;
}

export const isExpired = ({ report }: Reported): boolean =>
  report?.state === 'held' && report.detail === EXPIRED;

/** Whether the first client of the PoP gets a hit. */
export const isReady = (one: Reported): boolean =>
  one.report?.state === 'ahead' || (one.report?.state === 'held' && !isExpired(one));

/** Returns why some PoP will not get ready by waiting. */
export const obstacleOf = (all: readonly Reported[]): string | undefined =>
  all.find(({ report }) => report?.state === 'missing')?.report?.detail;
