import { AMOUNT_MAX, SENTENCE_MAX } from '../../../protocol/admin/monitoring/messages.ts';
import {
  emptyTally,
  type ResponseTally,
  TALLIED,
  talliesBetween,
} from '../../../protocol/admin/monitoring/response-counts.ts';
import { SiteHistory, type SiteStep } from '../../../protocol/admin/monitoring/site-history.ts';
import {
  SITE_ROWS_MAX,
  type SitesReport,
  type SitesRequest,
} from '../../../protocol/admin/monitoring/site-messages.ts';
import { mainOriginsOf } from '../../../protocol/sites/origins.ts';
import type { MonitorParts } from './parts.ts';
import { blamesOrigin, describeFailure } from './site-failures.ts';

type Needs = Pick<MonitorParts, 'clock' | 'edge' | 'failures' | 'measurements' | 'operator'>;

const valuesOf = (tally: ResponseTally): number[] => TALLIED.map((name) => Math.min(AMOUNT_MAX, tally[name]));

/** Records the responses of this PoP by site, and describes them to the PoP whose operator asks. */
export class SiteReporter {
  readonly #parts: Needs;
  readonly #history = new SiteHistory();
  #totals: ReadonlyMap<string, ResponseTally> = new Map();
  /** Monotonic ms. */
  #recordedAt: number;
  #isRestored = false;

  constructor(parts: Needs) {
    this.#parts = parts;
    this.#recordedAt = parts.clock.monotonic();
  }

  /** Adds the history of earlier runs, unless that was done before. */
  async restore(saved: AsyncIterable<[string, SiteStep]>): Promise<void> {
    if (this.#isRestored) return;
    this.#isRestored = true;
    for await (const [, step] of saved) this.#history.restore(step);
  }

  /** Returns the steps to save. */
  takeChanged(): [string, SiteStep][] {
    this.#record();
    return this.#history.takeChanged();
  }

  /** Adds the responses since the last call to the history. */
  #record(): void {
    const { clock, edge } = this.#parts;
    const elapsedMs = Math.floor(clock.monotonic() - this.#recordedAt);
    if (elapsedMs === 0) return;
    const [now, totals] = [Math.floor(clock.now()), edge.responses.read()];
    this.#history.add(now - elapsedMs, now, talliesBetween(this.#totals, totals));
    this.#recordedAt += elapsedMs;
    this.#totals = totals;
  }

  report({ site: wanted, spanMs }: SitesRequest): SitesReport {
    const { clock, edge, failures, measurements, operator } = this.#parts;
    this.#record();
    const now = clock.now();
    const { origin } = edge.core.context.deps;
    const failing = new Map(failures.list().map((failure) => [failure.site, failure]));
    const sites = new Map<string, ReturnType<typeof mainOriginsOf>>(
      operator.charters.current().sites.map((site) => [site.id, mainOriginsOf(site)]),
    );
    const ratesOf = this.#history.rates(now);
    const sumsOf = this.#history.sums(spanMs, now);
    const known = new Set([...failing.keys(), ...[...this.#totals.keys()].reverse()]);
    const rows = [...known]
      .filter((site) => wanted === null || site === wanted)
      .slice(0, SITE_ROWS_MAX)
      .map((site) => {
        const [failure, origins] = [failing.get(site), sites.get(site)];
        return {
          site,
          totals: valuesOf(this.#totals.get(site) ?? emptyTally()),
          rates: valuesOf(ratesOf(site)),
          period: valuesOf(sumsOf(site)),
          isOriginFailing:
            (failure !== undefined && blamesOrigin(failure)) ||
            measurements.latest.downSites.includes(site) ||
            (origins !== undefined && origin.conditionOf(origins) !== 'well'),
          failure: failure
            ? {
                what: describeFailure(failure).slice(0, SENTENCE_MAX),
                ageMs: Math.round(clock.monotonic() - failure.since),
              }
            : null,
        };
      });
    const steps = this.#history.read(wanted ?? undefined, spanMs, now);
    const lastHour = valuesOf(this.#history.lastHour(wanted ?? undefined, now));
    return { rows, steps: steps.map((step) => step && valuesOf(step)), lastHour };
  }
}
