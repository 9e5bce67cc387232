import type { CanaryFigures } from '../../../protocol/admin/canary/reports.ts';
import type { RequestSample } from '../../../protocol/admin/canary/sample.ts';
import { figuresOf, type SiteFigures } from '../../../protocol/admin/canary/verdict.ts';
import type { ResponseCounts } from '../../../protocol/admin/monitoring/response-counts.ts';

/** Length of a period, real ms, and the number of periods with requests that are kept. */
export const PERIOD_MS = 5_000;
const PERIODS = 12;

export interface CountedResponses {
  readonly responses: ResponseCounts;
  readonly sample: RequestSample;
}

/** Divides the counts of a PoP's responses into periods, with which a canary is compared. */
export class RecentCounts {
  readonly #counted: CountedResponses;
  #periods: Map<string, CanaryFigures>[] = [];
  #mark: SiteFigures = new Map();

  constructor(counted: CountedResponses) {
    this.#counted = counted;
  }

  /** The oldest first. */
  get periods(): readonly SiteFigures[] {
    return this.#periods;
  }

  /** Returns the counts of the period that has not ended yet. */
  open(totals = this.#totals()): Map<string, CanaryFigures> {
    const gained = new Map<string, CanaryFigures>();
    for (const [site, now] of totals) {
      const then = this.#mark.get(site);
      if (now.requests > (then?.requests ?? 0))
        gained.set(
          site,
          figuresOf((name) => Math.max(0, now[name] - (then?.[name] ?? 0))),
        );
    }
    return gained;
  }

  /** Ends the open period. Does not keep what it has counted for the sites `without`. */
  close(without: readonly string[] = []): void {
    const totals = this.#totals();
    const period = this.open(totals);
    this.#mark = totals;
    for (const site of without) period.delete(site);
    if (period.size > 0) this.#periods = [...this.#periods, period].slice(-PERIODS);
  }

  /** Forgets the ended periods of some sites, because their settings have changed since. */
  forget(sites: readonly string[]): void {
    for (const period of this.#periods) for (const site of sites) period.delete(site);
  }

  #totals(): SiteFigures {
    const { responses, sample } = this.#counted;
    return new Map(
      [...responses.read()].map(([site, tally]) => [
        site,
        figuresOf((name) => (name === 'uncacheable' ? sample.uncacheable(site) : tally[name])),
      ]),
    );
  }
}
