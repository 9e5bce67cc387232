import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';

/** Maximum number of sets of headers, and of their values, that are remembered. */
const REMEMBERED_MAX = 4_096;
/** Number of attempts in a row that may fail before a pause, and its length in real ms. */
const FAILURES_MAX = 2;
const PAUSE_MS = 3_600_000;

interface Attempts {
  failures: number;
  /** Time of the last failure, monotonic ms. */
  failedAt: number;
  /** Whether the last attempt succeeded. Until then, attempts run one at a time. */
  hasSucceeded: boolean;
  running: Promise<unknown> | undefined;
}

/** Decides for which unknown headers a request without them may pay off. It does not for API keys or request ids. */
export class ConstantHeaders {
  readonly #clock: Clock;
  readonly #records = new BoundedMap<string, Attempts>(REMEMBERED_MAX);
  readonly #values = new BoundedMap<string, true>(REMEMBERED_MAX);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Calls `clear`, unless the headers have new values or have recently proved to matter. It must never reject, and
   * returns whether they made no difference, or `undefined` if it did not find out.
   */
  async attempt(names: string, values: string, clear: () => Promise<boolean | undefined>): Promise<void> {
    const known = this.#records.get(names);
    const isConstant = !known || this.#values.has(values);
    const record = known ?? { failures: 0, failedAt: 0, hasSucceeded: false, running: undefined };
    this.#records.set(names, record);
    this.#values.set(values, true);
    if (!isConstant) return;
    while (record.running) await record.running;
    if (record.failures >= FAILURES_MAX && this.#clock.monotonic() < record.failedAt + PAUSE_MS) return;
    const running = clear().then((isEqual) => {
      if (record.running === running) record.running = undefined;
      if (isEqual === undefined) return;
      record.hasSucceeded = isEqual;
      record.failures = isEqual ? 0 : record.failures + 1;
      if (!isEqual) record.failedAt = this.#clock.monotonic();
    });
    if (!record.hasSucceeded) record.running = running;
    await running;
  }
}
