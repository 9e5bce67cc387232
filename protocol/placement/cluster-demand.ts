import { ReportedVolumes } from '../demand/reported-volumes.ts';
import { CoRequestCounts } from './co-request-counts.ts';
import { DecayingCounts } from './decaying-counts.ts';
import { PopSizes } from './pop-sizes.ts';
import { Sightings } from './sightings.ts';

/** Demand at all PoPs, from their summaries. Resources and PoPs are identified by numbers. */
export class ClusterDemand {
  readonly counts: DecayingCounts;
  readonly coRequested: CoRequestCounts;
  readonly sightings: Sightings;
  pops = 1;
  readonly #sizes = new PopSizes();
  readonly #volumes = new ReportedVolumes<number>();

  constructor(capacity: number) {
    this.counts = new DecayingCounts(capacity);
    this.coRequested = new CoRequestCounts(capacity);
    this.sightings = new Sightings(capacity);
  }

  /** Number of faulty PoPs that the cluster tolerates. */
  get maxFaulty(): number {
    return Math.floor((this.pops - 1) / 3);
  }

  /** Returns the factor that turns the requests of all other PoPs into those that are expected at `pop`. */
  shareOf(pop: number): number {
    const others = Math.max(1, this.pops - 1);
    return this.#sizes.relativeSize(pop, others) / others;
  }

  /** Adds the requests that one PoP reports for the time up to `now`, s, and those for resources that it does not list. */
  add(
    pop: number,
    requests: readonly (readonly [resource: number, count: number])[],
    now: number,
    unlisted = 0,
  ): void {
    const sum = requests.reduce((all, [, count]) => all + count, 0);
    const share = this.#volumes.add(pop, sum, now, this.maxFaulty);
    this.#sizes.add(pop, (sum + unlisted) * share, now);
    for (const [resource, count] of requests) this.counts.add(resource, now, count * share);
  }

  forget(resource: number): void {
    this.counts.clear(resource);
    this.coRequested.clear(resource);
    this.sightings.forget(resource);
  }
}
