import { isInFuture } from '../../protocol/core/clock-steps.ts';
import type { RegionId } from '../../protocol/core/ids.ts';
import { byBytes } from '../../protocol/core/math/integers.ts';
import type { History, RegionDemand, ResourceDemand } from '../../protocol/demand/history.ts';
import type { DemandHistory } from '../demand/history.ts';
import { demandHistory } from '../demand/history.ts';

/** Minimum age of a (resource, region) pair that counts for its class. Younger ones do not show their rate yet. */
const AGE_MIN_MS = 900_000;
/** Weight of the parent class, as observation time: a class with little data is shrunk toward it. */
const SHRINKAGE_MS = 36_000_000;
/** Maximum number of classes. Pairs of further ones use the parent class. */
const CLASSES_MAX = 32_768;
/** Maximum number of pairs, and of requests for each, from which the strength of the prior is estimated. */
const FIT_PAIRS_MAX = 1_000;
const FIT_REQUESTS_MAX = 100;
/** Possible strengths of the prior, ms: the age at which a series has as much weight as its class. */
const WEAKEST_MS = 180_000;
const STRENGTHS_MS = [1, 2, 4, 8, 16, 32, 64, 128].map((factor) => factor * WEAKEST_MS);
/** Default interval at which the rates of the classes are updated, demand time. */
const REFRESH_MS = 600_000;
/** Maximum age of a short series. Older ones without rings have too little demand for a forecast. */
const SHORT_SERIES_MS = 6 * 3_600_000;

/** Demand for similar series, as a number of requests in a certain time. A longer time means more weight. */
export interface ClassPrior {
  readonly requests: number;
  readonly overMs: number;
}

interface Exposure {
  requests: number;
  ms: number;
}

/**
 * Mean request rates after the first request, by class of (resource, region) pairs. The classes are the region, then
 * site and kind of content, then site and directory of the path. Each class is shrunk toward its parent. The strength
 * of the prior is the most likely one for the known data: empirical Bayes with a gamma-Poisson model (Robbins 1956).
 */
export class ClassProfiles {
  readonly #classes = new Map<string, Exposure>();
  readonly #strengthMs: number;

  constructor(resources: Iterable<ResourceDemand>, now: number) {
    const pairs: { resource: ResourceDemand; demand: RegionDemand }[] = [];
    for (const resource of resources) {
      for (const demand of resource.regions) {
        const ms = now - demand.first;
        if (ms < AGE_MIN_MS) continue;
        for (const name of classesOf(resource, demand.region)) this.#add(name, demand.total - 1, ms);
        pairs.push({ resource, demand });
      }
    }
    this.#strengthMs = this.#fitted(pairs, now);
  }

  /** Mean requests per ms in the class of a pair. */
  rate(resource: Pick<ResourceDemand, 'site' | 'kind' | 'group'>, region: RegionId): number {
    const [all = '', ...narrower] = classesOf(resource, region);
    const whole = this.#classes.get(all);
    let rate = whole === undefined ? 0 : whole.requests / whole.ms;
    for (const name of narrower) {
      const own = this.#classes.get(name);
      if (own !== undefined) rate = (own.requests + rate * SHRINKAGE_MS) / (own.ms + SHRINKAGE_MS);
    }
    return rate;
  }

  prior(resource: Pick<ResourceDemand, 'site' | 'kind' | 'group'>, region: RegionId): ClassPrior {
    return { requests: this.rate(resource, region) * this.#strengthMs, overMs: this.#strengthMs };
  }

  #add(name: string, requests: number, ms: number): void {
    const known = this.#classes.get(name);
    if (known !== undefined) {
      known.requests += requests;
      known.ms += ms;
    } else if (this.#classes.size < CLASSES_MAX) this.#classes.set(name, { requests, ms });
  }

  /** Returns the most likely strength of the prior, ms. */
  #fitted(pairs: readonly { resource: ResourceDemand; demand: RegionDemand }[], now: number): number {
    const stride = Math.max(1, Math.ceil(pairs.length / FIT_PAIRS_MAX));
    const sample = pairs
      .filter((_, i) => i % stride === 0)
      .map(({ resource, demand }) => {
        const requests = Math.max(0, demand.total - 1);
        const used = Math.min(FIT_REQUESTS_MAX, requests);
        const ms = (now - demand.first) * (requests > used ? used / requests : 1);
        return { requests: used, ms, rate: this.rate(resource, demand.region) };
      })
      .filter(({ rate }) => rate > 0);
    let best = WEAKEST_MS;
    let most = Number.NEGATIVE_INFINITY;
    for (const strength of STRENGTHS_MS) {
      let likelihood = 0;
      for (const { requests, ms, rate } of sample) {
        const shape = rate * strength;
        for (let i = 0; i < requests; i++) likelihood += Math.log(shape + i);
        likelihood += shape * Math.log(strength) - (shape + requests) * Math.log(strength + ms);
      }
      if (likelihood <= most) continue;
      most = likelihood;
      best = strength;
    }
    return best;
  }
}

const classesOf = (
  { site, kind, group }: Pick<ResourceDemand, 'site' | 'kind' | 'group'>,
  region: RegionId,
): string[] => ['', region, `${region} ${site} kind ${kind}`, `${region} ${site} group ${group}`];

/**
 * Series that are too short for rings, of resources that have rings. Each gets its region's share of the resource's
 * series, and the mean demand of its class.
 */
export class ShortSeries {
  readonly #history: Pick<History, 'resources' | 'series'>;
  readonly #refreshMs: number;
  #profiles: ClassProfiles | undefined;
  #at = 0;

  constructor(history: Pick<History, 'resources' | 'series'>, refreshMs = REFRESH_MS) {
    this.#history = history;
    this.#refreshMs = refreshMs;
  }

  /** Returns at most `limit` series of resources that are `wanted`, those with the most recent requests first. */
  series(
    now: number,
    limit: number,
    wanted: (key16: ResourceDemand['key16']) => boolean = () => true,
  ): DemandHistory[] {
    const profiles = this.#profilesAt(now);
    const short: { resource: ResourceDemand; demand: RegionDemand }[] = [];
    for (const resource of this.#history.resources()) {
      if (resource.slot < 0 || !wanted(resource.key16)) continue;
      for (const demand of resource.regions) {
        if (demand.slot < 0 && now - demand.first <= SHORT_SERIES_MS && !isInFuture(demand.first, now))
          short.push({ resource, demand });
      }
    }
    short.sort((a, b) => b.demand.last - a.demand.last || byBytes(a.resource.key16, b.resource.key16));
    return short.slice(0, limit).flatMap(({ resource, demand }) => {
      const known = demandHistory(this.#history, resource.key16, demand, now);
      return known ? [{ ...known, prior: profiles.prior(resource, demand.region) }] : [];
    });
  }

  prior(resource: ResourceDemand, region: RegionId, now: number): ClassPrior {
    return this.#profilesAt(now).prior(resource, region);
  }

  #profilesAt(now: number): ClassProfiles {
    if (this.#profiles === undefined || now - this.#at >= this.#refreshMs || now < this.#at) {
      this.#profiles = new ClassProfiles(this.#history.resources(), now);
      this.#at = now;
    }
    return this.#profiles;
  }
}
