import { type Problem, problem } from '../../core/problems.ts';
import { entriesOf, type Waited } from './waited.ts';

/** The resources of a PoP itself, each with its words and its remedy. Other waits are caused elsewhere, or are intended. */
const RESOURCES = {
  processor: ['processor time', 'give this PoP more or faster cores, or move clients or other programs away'],
  memory: ['memory', 'raise memory.total, or lower storage.memory'],
  disk: ['the disk', 'check the disk and its load, or raise storage.memory'],
} as const;
type Resource = keyof typeof RESOURCES;

/** A resource holds a request up if it is its longest wait, and takes at least this long, real ms. A person notices that. */
const HELD_UP_MS = 250;
/**
 * A resource is short if the requests that it has held up have waited this long in sum, and are this share of all that
 * have waited. One pause of the garbage collector on a busy PoP is no shortage.
 */
const SHORT = { ms: 5_000, share: 0.01 };
/** Length of a period, real ms. The present one and the one before it count. */
const PERIOD_MS = 30_000;

interface Period {
  readonly number: number;
  requests: number;
  readonly heldUp: Map<string, { readonly requests: number; readonly ms: number }>;
}

/** Tells whether clients have waited for the PoP itself in the last minute. Times are monotonic ms. */
export class Shortages {
  #periods: Period[] = [];

  /** Counts `times` requests that have just ended, each with these waits. */
  add(waited: Waited, times: number, now: number): void {
    const period = this.#periodAt(now);
    period.requests += times;
    const [name, ms] = entriesOf(waited).reduce((a, b) => (b[1] > a[1] ? b : a), ['other', 0]);
    if (ms < HELD_UP_MS) return;
    const known = period.heldUp.get(name) ?? { requests: 0, ms: 0 };
    period.heldUp.set(name, { requests: known.requests + times, ms: known.ms + times * ms });
  }

  *problems(now: number): Iterable<Problem> {
    this.#periodAt(now);
    const sum = (of: (period: Period) => number | undefined) =>
      this.#periods.reduce((total, period) => total + (of(period) ?? 0), 0);
    for (const name of Object.keys(RESOURCES) as Resource[]) {
      const [words, remedy] = RESOURCES[name];
      const isShort =
        sum(({ heldUp }) => heldUp.get(name)?.ms) >= SHORT.ms &&
        sum(({ heldUp }) => heldUp.get(name)?.requests) >= SHORT.share * sum(({ requests }) => requests);
      if (isShort) yield problem('CLIENTS_WAIT', `clients wait for ${words}`, remedy, name);
    }
  }

  #periodAt(now: number): Period {
    const number = Math.floor(now / PERIOD_MS);
    const [latest] = this.#periods;
    if (latest?.number === number) return latest;
    const period: Period = { number, requests: 0, heldUp: new Map() };
    this.#periods = latest?.number === number - 1 ? [period, latest] : [period];
    return period;
  }
}
