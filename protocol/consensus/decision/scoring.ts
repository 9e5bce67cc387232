import type { Key16, PopId, RegionId, SiteId } from '../../core/ids.ts';
import { byBytes, product, quotient } from '../../core/math/integers.ts';
import { hash32, rendezvousWeight } from '../../core/math/rendezvous.ts';
import { type Electorate, TrimmedMedian, type WeightedProposal } from './aggregation.ts';
import type { ForecastProposal, ProposedResource } from './proposal.ts';

/** Number of keys whose forecasts are scored at one height. */
export const SAMPLE_KEYS = 64;
/** Stands for the forecast of a PoP that is not a forecaster of the key. */
export const ABSTAINED = -1;
export const WEIGHT_MAX = 1000;
/** Maximum age of a sample, in windows. PoPs keep their counts of requests for six. */
const STALE_WINDOWS = 5;
/** Two windows are the same if they begin within this part of a window: clocks differ. */
const TOLERANCE = 8;

/** Demand time, ms. */
export interface WindowSpan {
  readonly window: number;
  readonly windowMs: number;
}

/** Forecasts of one height for one window, on a few keys. Requests are in thousandths. */
export interface Sample extends WindowSpan {
  /** The PoPs whose proposals were included, by id. */
  readonly pops: readonly PopId[];
  /** Sorted strictly by key. */
  readonly keys: readonly SampledForecast[];
}

export interface SampledForecast {
  readonly key16: Key16;
  readonly site: SiteId;
  readonly sizeClass: number;
  /** The combined forecast, sorted strictly by region. */
  readonly agreed: readonly (readonly [region: RegionId, next: number])[];
  /** The forecast of each of the sample's PoPs for these regions together; `ABSTAINED` if it is no forecaster. */
  readonly forecasts: readonly number[];
}

/**
 * Forecasts that are not scored yet. The window of `due` has passed, so the next proposals contain its actual demand.
 * The window of `pending` has not.
 */
export type Samples = readonly [due: Sample, pending: Sample];

export const NO_SAMPLE: Sample = { window: 0, windowMs: 1, pops: [], keys: [] };
export const NO_SAMPLES: Samples = [NO_SAMPLE, NO_SAMPLE];

/** Whether a proposal forecasts the agreed window, and not one before or after it. */
export const isTimely = ({ window, windowMs }: ForecastProposal, agreed: WindowSpan): boolean => {
  const slack = quotient(agreed.windowMs, TOLERANCE);
  return Math.abs(window - agreed.window) <= slack && Math.abs(windowMs - agreed.windowMs) <= slack;
};

/** Whether PoPs still have the actual demand of a sample's window. */
export const isFresh = (sample: Sample, now: WindowSpan): boolean =>
  now.window - sample.window <= product(STALE_WINDOWS, sample.windowMs);

/**
 * The samples after a height whose agreed window is `now`. The due sample is scored and dropped, and the pending one
 * becomes due if its window has passed. Each window is sampled once, however many heights begin within it.
 */
export function nextSamples([, pending]: Samples, now: WindowSpan, draw: () => Sample): Samples {
  const isPending = pending.keys.length > 0 && isFresh(pending, now);
  if (isPending && pending.window + pending.windowMs > now.window) return [NO_SAMPLE, pending];
  const drawn = draw();
  return [isPending ? pending : NO_SAMPLE, drawn.keys.length > 0 ? drawn : NO_SAMPLE];
}

/** The next-window forecasts of one proposal for the sampled keys, by key and region. */
interface Forecaster extends Pick<WeightedProposal, 'slot' | 'weight'> {
  readonly isTimely: boolean;
  readonly forecasts: ReadonlyMap<Key16, ReadonlyMap<RegionId, number>>;
}

/**
 * Draws a sample of the agreed forecasts. The keys depend on the chain hash, so no PoP can know beforehand where it
 * will be scored. Only proposals for the window `now` count.
 */
export function drawSample(
  proposals: readonly (WeightedProposal & { readonly pop: PopId })[],
  agreed: readonly ProposedResource[],
  electorate: Electorate,
  chain: string,
  now: WindowSpan,
): Sample {
  const drawn = drawKeys(agreed, hash32(chain));
  const sites = new Map(drawn.map(({ key16, site }) => [key16, site]));
  const forecasters = proposals.map(({ slot, weight, proposal }): Forecaster => {
    const sampled = proposal.resources.filter(({ key16, site }) => sites.get(key16) === site);
    const forecasts = new Map(
      sampled.map(({ key16, regions }) => [
        key16,
        new Map(regions.map(({ region, next }) => [region, next])),
      ]),
    );
    return { slot, weight, isTimely: isTimely(proposal, now), forecasts };
  });
  return {
    window: now.window,
    windowMs: now.windowMs,
    pops: proposals.map(({ pop }) => pop),
    keys: drawn.map((resource) => sampledForecast(resource, forecasters, electorate)),
  };
}

/** Resources with demand that have the highest weights for `seed`, sorted by key. */
function drawKeys(agreed: readonly ProposedResource[], seed: number): ProposedResource[] {
  return agreed
    .filter(({ regions }) => regions.length > 0)
    .map((resource) => ({ resource, weight: rendezvousWeight(seed, hash32(resource.key16)) }))
    .sort((a, b) => b.weight - a.weight || byBytes(a.resource.key16, b.resource.key16))
    .slice(0, SAMPLE_KEYS)
    .map(({ resource }) => resource)
    .sort((a, b) => byBytes(a.key16, b.key16));
}

function sampledForecast(
  { key16, site, sizeClass, regions }: ProposedResource,
  forecasters: readonly Forecaster[],
  electorate: Electorate,
): SampledForecast {
  const committee = electorate.committee(key16);
  const counts = (one: Forecaster) => one.isTimely && (committee?.includes(one.slot) ?? true);
  const median = new TrimmedMedian();
  return {
    key16,
    site,
    sizeClass,
    agreed: regions.map(({ region }) => {
      median.clear();
      for (const one of forecasters) {
        const next = counts(one) ? one.forecasts.get(key16)?.get(region) : undefined;
        if (next !== undefined) median.add(next, one.weight, one.slot);
      }
      return [region, median.take(electorate.maxFaulty)];
    }),
    forecasts: forecasters.map((one) => {
      if (!counts(one)) return ABSTAINED;
      const forecast = one.forecasts.get(key16);
      let sum = 0;
      for (const { region } of regions) sum += forecast?.get(region) ?? 0;
      return sum;
    }),
  };
}

/** A sampled forecast with the actual demand by region. */
export interface ObservedForecast {
  readonly forecast: SampledForecast;
  readonly observed: ReadonlyMap<RegionId, number>;
}

/**
 * Adds the agreed actual demand to a sample. Keys that too few PoPs reported are left out, because they need not be 0.
 */
export function observedForecasts(sample: Sample, agreed: readonly ProposedResource[]): ObservedForecast[] {
  const sampled = new Map(sample.keys.map((forecast) => [forecast.key16, forecast]));
  return agreed.flatMap(({ key16, regions }): ObservedForecast[] => {
    const forecast = sampled.get(key16);
    if (forecast === undefined) return [];
    return [{ forecast, observed: new Map(regions.map(({ region, observed }) => [region, observed])) }];
  });
}

/** The accuracy of each PoP of a sample, 1 … 1000. PoPs that were no forecaster of any key are left out. */
export function scoresOf({ pops }: Sample, observed: readonly ObservedForecast[]): Map<PopId, number> {
  const scores = new Map<PopId, number>();
  for (const [i, pop] of pops.entries()) {
    let error = 0;
    let agreedError = 0;
    let total = 0;
    let keys = 0;
    for (const { forecast, observed: byRegion } of observed) {
      const own = forecast.forecasts[i] ?? ABSTAINED;
      if (own === ABSTAINED) continue;
      let actual = 0;
      let agreed = 0;
      for (const [region, next] of forecast.agreed) {
        actual += byRegion.get(region) ?? 0;
        agreed += next;
      }
      error += Math.abs(own - actual);
      agreedError += Math.abs(agreed - actual);
      total += actual;
      keys += 1;
    }
    if (keys > 0) scores.set(pop, scoreOf(error, total, agreedError));
  }
  return scores;
}

/**
 * A score from the errors of a PoP, relative to the actual demand or to the errors of the agreed forecast, whichever is
 * higher. Nobody can forecast single requests well; without the second measure, all weights would drop to that of a
 * Byzantine PoP. The agreed forecast is within the range of the correct ones, so Byzantine PoPs cannot distort it.
 */
export function scoreOf(error: number, total: number, agreedError: number): number {
  const absolute = WEIGHT_MAX - quotient(error, Math.max(1, quotient(total, 1000)));
  const relative = quotient(agreedError, Math.max(1, quotient(error, WEIGHT_MAX)));
  return Math.max(1, absolute, error <= agreedError ? WEIGHT_MAX : Math.min(WEIGHT_MAX, relative));
}

/** Moves a weight by an eighth of the way to the new score. */
export const reweigh = (weight: number, score: number): number => Math.max(1, (7 * weight + score) >> 3);
