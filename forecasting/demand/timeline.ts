import type { Key16, RegionId } from '../../protocol/core/ids.ts';
import type { History, RegionDemand } from '../../protocol/demand/history.ts';
import {
  type DemandForecast,
  type DemandHistory,
  type DemandRequest,
  demandHistory,
  integral,
  trimmed,
} from './history.ts';
import { seasonalForecast } from './seasonal.ts';
import { shortTermForecast } from './short-term.ts';

const MINUTE_MS = 60_000;
/** Maximum number of minutes before and after now. */
export const TIMELINE_MINUTES = 60;
/** The count of a minute that has just begun is too small to be scaled up. */
const MEASURED_MIN_MS = 10_000;

/** Requests per minute for one resource in one region, for charts. */
export interface Timeline {
  readonly region: RegionId;
  /** End of the first window with a request, demand time. */
  readonly first: number;
  /** Ends with the current rate. Empty for resources with very few requests. */
  readonly past: readonly number[];
  readonly expected: readonly number[];
  readonly upper: readonly number[];
}

/** `request.now` is the end of the last window, and `forecast` the active forecast, if there is one. */
export function timelineOf(
  history: Pick<History, 'series'>,
  key16: Key16,
  demand: RegionDemand,
  forecast: DemandForecast | undefined,
  request: DemandRequest,
): Timeline {
  const { region, first } = demand;
  const now = Math.max(request.now, demand.last);
  const past = history.series(key16, region, 'minute', now + MINUTE_MS)?.values ?? [];
  const partial = past.pop();
  const measuredMs = now % MINUTE_MS;
  if (partial !== undefined) {
    const borrowedMs = Math.max(0, MEASURED_MIN_MS - measuredMs);
    past.push((partial * MINUTE_MS + (past.at(-1) ?? 0) * borrowedMs) / (measuredMs + borrowedMs));
  }
  if (!forecast) return { region, first, past, expected: [], upper: [] };
  const shares = sharesOf(demandHistory(history, key16, demand, request.now), forecast, first, request);
  const spread = (thousandths: number) => shares.map((share) => (share * thousandths) / 1000);
  return { region, first, past, expected: spread(forecast.mean), upper: spread(forecast.upper) };
}

/** Returns the share of each coming minute in the horizon. Forecasts keep only totals, so the model runs again. */
function sharesOf(
  series: DemandHistory | undefined,
  forecast: DemandForecast,
  first: number,
  request: DemandRequest,
) {
  const { now, horizonMs } = request;
  const isBurst = forecast.class === 'burst';
  const seasonal =
    series && !isBurst ? seasonalForecast(series.id, trimmed(series.hour, first), request) : undefined;
  const curve = (seasonal ?? (series && shortTermForecast(series, request, first, isBurst)))?.curve;
  const total = curve ? integral(curve, now, now + horizonMs) : 0;
  return Array.from({ length: Math.min(TIMELINE_MINUTES, Math.ceil(horizonMs / MINUTE_MS)) }, (_, minute) => {
    const from = now + minute * MINUTE_MS;
    return curve && total > 0 ? integral(curve, from, from + MINUTE_MS) / total : MINUTE_MS / horizonMs;
  });
}
