import type { PopId } from '../core/ids.ts';
import { streamProtocol } from '../core/ports/streams.ts';
import { messageCodec } from '../core/wire/codec.ts';
import { NO_FIELDS } from '../core/wire/fields.ts';
import { type Capacities, fitSummary, SUMMARY_TOPIC, type Summary } from './summary.ts';
import { DemandWindow, type Observation } from './window.ts';

// Old access logs teach a new cluster its daily and weekly cycle. Their lines are summarized by the hour in which they
// happened, and go only into the history of the forecasts: they are no burst, no load, and no reason to replicate now.
// All PoPs get them, because a forecast counts only if most PoPs propose it.

const HOUR_MS = 3_600_000;
/** Age from which a request belongs to the past, and not to the current window, demand ms. */
export const PAST_MS = 5 * 60_000;
const NO_CAPACITIES: Capacities = {
  storageBudgetMiB: 0,
  storageFreeMiB: 0,
  fillKiBps: 0,
  load: 0,
  state: 'up',
};

/** Summarizes the requests of old logs. */
export class PastWindows {
  readonly #window: DemandWindow;

  constructor(pop: PopId) {
    this.#window = new DemandWindow(pop, 0, 0);
  }

  /** Returns a summary for each hour that has requests. */
  summarize(requests: readonly Observation[]): Summary[] {
    return [...Map.groupBy(requests, ({ at }) => Math.floor(at / HOUR_MS)).values()].map((ofHour) => {
      for (const request of ofHour) this.#window.observe(request);
      const times = ofHour.map(({ at }) => Math.floor(at));
      const [from, to] = [Math.min(...times), Math.max(...times) + 1];
      return fitSummary({ ...this.#window.close(0, NO_CAPACITIES), from, to, coRequested: [] }, 1);
    });
  }
}

/** Whether a summary is one of `author`, for at most an hour that ended before `now`. */
export const isPast = ({ pop, from, to }: Summary, author: PopId, now: number): boolean =>
  pop === author && from < to && to - from <= HOUR_MS && to <= now;

/** Adds an hour of an old log to the history of a peer. */
export const PAST_PROTOCOL = streamProtocol({
  name: 'past',
  id: '/presage/past/1',
  concurrency: 4,
  request: SUMMARY_TOPIC.message,
  reply: messageCodec('past reply', NO_FIELDS),
});
