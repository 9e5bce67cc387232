import type { ProposedRegion, ProposedResource } from '../../protocol/consensus/decision/proposal.ts';
import type { Key16, RegionId, SiteId } from '../../protocol/core/ids.ts';
import { byBytes } from '../../protocol/core/math/integers.ts';
import { sizeClassOf } from '../../protocol/core/math/size-class.ts';
import type { DemandForecast } from '../demand/history.ts';

/** Expected requests of one region for one resource. */
export interface RegionForecast {
  readonly key16: Key16;
  readonly site: SiteId;
  /** Bytes; 0 if no PoP has received the response yet. */
  readonly size: number;
  readonly region: RegionId;
  readonly forecast: DemandForecast;
}

/** Groups forecasts by resource for a proposal. Each resource counts with its share, 0 … 1. */
export function proposedResources(
  forecasts: readonly RegionForecast[],
  shareOf: (key16: Key16) => number,
): ProposedResource[] {
  const resources = new Map<Key16, { first: RegionForecast; regions: ProposedRegion[] }>();
  for (const one of forecasts) {
    const share = shareOf(one.key16);
    const mean = Math.floor(one.forecast.mean * share);
    if (mean <= 0) continue;
    const { regions } = resources.getOrInsertComputed(one.key16, () => ({ first: one, regions: [] }));
    regions.push({ region: one.region, next: Math.floor(one.forecast.next * share), mean, observed: 0 });
  }
  return [...resources.values()].map(({ first: { key16, site, size }, regions }) => ({
    key16,
    site,
    sizeClass: sizeClassOf(size),
    regions: regions.sort((a, b) => byBytes(a.region, b.region)),
  }));
}
