import type { LocalForecast } from '../../../protocol/consensus/decision/application.ts';
import type { ProposedResource } from '../../../protocol/consensus/decision/proposal.ts';
import { key16FromBytes, type RegionId, type SiteId } from '../../../protocol/core/ids.ts';
import { VALUE_MAX } from '../../../protocol/core/math/integers.ts';

/** Factor by which all forecasts and counts are raised. */
const FACTOR = 1_000;
/** Invented resources in each view. */
const INVENTED = 100;

/**
 * The forecast of a Byzantine PoP: every number of requests is a thousand times too high, for all regions, and there are
 * resources that no client has requested. `fill` draws their keys.
 */
export function lie(
  honest: LocalForecast,
  site: SiteId,
  regions: readonly RegionId[],
  fill: (key: Uint8Array) => unknown,
): LocalForecast {
  const invented = Array.from({ length: INVENTED }, () => {
    const key = new Uint8Array(16);
    fill(key);
    return { key16: key16FromBytes(key), site, sizeClass: 80, regions: [] };
  });
  return {
    ...honest,
    forecasts: [...honest.forecasts, ...invented].map((forecast) => distorted(forecast, regions)),
    observed: (key16, region, from, lengthMs) => raised(honest.observed(key16, region, from, lengthMs)),
  };
}

const raised = (value: number): number => Math.min(VALUE_MAX, FACTOR * Math.max(1_000, value));

const distorted = (forecast: ProposedResource, regions: readonly RegionId[]): ProposedResource => ({
  ...forecast,
  regions: [...regions].sort().map((region) => {
    const known = forecast.regions.find((one) => one.region === region);
    return { region, next: raised(known?.next ?? 0), mean: raised(known?.mean ?? 0), observed: 0 };
  }),
});
