import type { Clock } from '../../../protocol/core/ports/clock.ts';

/** Measures how long a reader has been waiting for the next piece of a body. Its own pauses do not count. */
export class Silence {
  readonly #clock: Clock;
  /** Monotonic ms. */
  #since: number | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  get ms(): number {
    return this.#since === undefined ? 0 : this.#clock.monotonic() - this.#since;
  }

  begin(): void {
    this.#since = this.#clock.monotonic();
  }

  end(): void {
    this.#since = undefined;
  }
}
