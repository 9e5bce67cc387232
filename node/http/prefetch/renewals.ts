import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';

/** Maximum number of concurrent renewals. The start of a film may have a thousand files. */
export const RENEWALS_MAX = 8;
/** Pause after the first failure, real ms. It doubles, up to what a premiere can lose if its file comes late. */
const PAUSE_MS = 5_000;
const PAUSE_MAX_MS = 40_000;
/** Number of failed renewals that are remembered. */
const FAILURES_MAX = 16_384;

/** Resolves to whether it has succeeded. */
type Renewal = () => Promise<boolean>;

/** Runs a few renewals at a time, in the order of their arrival, and lets one that has failed rest. */
export class Renewals {
  readonly #clock: Clock;
  readonly #waiting = new Map<string, Renewal>();
  readonly #running = new Set<string>();
  /** `until` is monotonic ms. */
  readonly #failures = new BoundedMap<string, { readonly pauseMs: number; readonly until: number }>(
    FAILURES_MAX,
  );

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Does nothing if the renewal with this id runs or rests. */
  add(id: string, renewal: Renewal): void {
    if (this.#running.has(id) || this.#clock.monotonic() < (this.#failures.get(id)?.until ?? 0)) return;
    this.#waiting.set(id, renewal);
    if (this.#running.size < RENEWALS_MAX) void this.#work();
  }

  async #work(): Promise<void> {
    for (const [id, renewal] of this.#waiting) {
      this.#waiting.delete(id);
      this.#running.add(id);
      const pauseMs = Math.min(PAUSE_MAX_MS, 2 * (this.#failures.get(id)?.pauseMs ?? 0) || PAUSE_MS);
      if (await renewal().catch(() => false)) this.#failures.delete(id);
      else this.#failures.set(id, { pauseMs, until: this.#clock.monotonic() + pauseMs });
      this.#running.delete(id);
    }
  }
}
