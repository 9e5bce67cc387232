import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import type { RegionId } from '../../protocol/core/ids.ts';
import { fade, type ResourceDemand } from '../../protocol/demand/history.ts';

/** Short enough for the shares to follow the day around the globe, ms. */
const HALF_LIFE_MS = 3 * 3_600_000;
/** Weight of the shares of a site in those of one of its directories, requests. */
const SITE_WEIGHT = 20;
const COUNTS_MAX = 65_536;

type Place = Pick<ResourceDemand, 'site' | 'group'>;

/** How the recent requests for each site and each of its directories are divided among the regions. */
export class RegionShares {
  readonly #counts = new BoundedMap<string, { count: number; at: number }>(COUNTS_MAX);

  add({ site, group }: Place, region: RegionId, requests: number, at: number): void {
    for (const name of [site, `${site} ${region}`, `${site} ${region} ${group}`]) {
      const known = this.#counts.get(name);
      if (!known) this.#counts.set(name, { count: requests, at });
      else {
        known.count =
          known.count * fade(at - known.at, HALF_LIFE_MS) + requests * fade(known.at - at, HALF_LIFE_MS);
        known.at = Math.max(known.at, at);
      }
    }
  }

  /**
   * Returns the requests from `region` for each request from the `others`. The shares of the resource's directory are
   * the prior of a gamma-Poisson model: the more often the others have requested it alone, the less is expected here.
   */
  ratio(resource: ResourceDemand, region: RegionId, others: readonly RegionId[], now: number): number {
    const requestsOf = (wanted: RegionId) =>
      resource.regions.find((one) => one.region === wanted)?.total ?? 0;
    const sumOf = (value: (other: RegionId) => number) =>
      others.reduce((sum, other) => sum + value(other), 0);
    const usual = this.#weight(resource, region, now) / sumOf((other) => this.#weight(resource, other, now));
    return (usual * (1 + requestsOf(region))) / (1 + usual * sumOf(requestsOf));
  }

  #weight({ site, group }: Place, region: RegionId, now: number): number {
    const inSite = (this.#count(`${site} ${region}`, now) + 1) / (this.#count(site, now) + 1);
    return this.#count(`${site} ${region} ${group}`, now) + SITE_WEIGHT * inSite;
  }

  #count(name: string, now: number): number {
    const known = this.#counts.get(name);
    return known ? known.count * fade(now - known.at, HALF_LIFE_MS) : 0;
  }
}
