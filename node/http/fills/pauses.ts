import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { Key16 } from '../../../protocol/ids.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import { retryDelayMs } from '../semantics/date.ts';
import { firstOf } from '../semantics/fields.ts';
import type { ResponseHead } from '../semantics/variants.ts';

/** Longest pause, real ms: the period of Docker Hub's limit. */
const PAUSE_MAX_MS = 6 * 3_600_000;
const PAUSES_MAX = 65_536;

/**
 * The stored resources that are not revalidated until the Retry-After of a 429. A pause covers one resource, because the
 * origin's limit may be that of one client, who must not be able to make a whole site stale.
 */
export class Pauses {
  readonly #clock: Clock;
  /** Monotonic ms. */
  readonly #until = new BoundedMap<Key16, number>(PAUSES_MAX);

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Starts a pause if the response asks for one, and ends it after a success. */
  observe(key16: Key16, { status, headers }: ResponseHead): void {
    if (status < 400) this.#until.delete(key16);
    const delayMs = status === 429 && retryDelayMs(firstOf(headers, 'retry-after'), this.#clock.now());
    if (delayMs) this.#until.set(key16, this.#clock.monotonic() + Math.min(delayMs, PAUSE_MAX_MS));
  }

  has(key16: Key16): boolean {
    return this.#clock.monotonic() < (this.#until.get(key16) ?? 0);
  }
}
