import { Histogram } from './histogram.ts';

/** The requests of one site that had the same outcome. */
export interface RequestCount {
  readonly site: string;
  readonly outcome: number;
  requests: number;
  bytes: number;
  readonly durations: Histogram;
}

/**
 * Counts requests on hot paths, where looking up a series by its labels would cost as much as the response. The owner
 * numbers the outcomes with small integers, and moves the counts to the metrics from time to time.
 */
export class RequestCounts {
  readonly #sites = new Map<string, RequestCount[]>();

  add(site: string, outcome: number, bytes: number, durationMs: number, times = 1): void {
    const count = this.#sites.get(site)?.[outcome] ?? this.#begin(site, outcome);
    count.requests += times;
    count.bytes += times * bytes;
    count.durations.add(durationMs / 1000, times);
  }

  /** Returns and clears the counts. */
  take(): RequestCount[] {
    // `flat` skips the outcomes that did not occur.
    const counts = [...this.#sites.values()].flat();
    this.#sites.clear();
    return counts;
  }

  #begin(site: string, outcome: number): RequestCount {
    const count = { site, outcome, requests: 0, bytes: 0, durations: new Histogram() };
    this.#sites.getOrInsertComputed(site, () => [])[outcome] = count;
    return count;
  }
}
