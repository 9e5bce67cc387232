export type RoutingHealth = 'up' | 'sick';

export interface HysteresisOptions {
  /** Number of consecutive failures after which the state is `sick`. Default 3. */
  readonly failures?: number | undefined;
  /** Number of consecutive successes after which the state is `up` again. Default 2. */
  readonly successes?: number | undefined;
}

/**
 * Derives a stable state from single health checks: only several equal results in a row change it. At the start, the
 * first check alone decides, so that clients are not sent to a sick service.
 */
export class Hysteresis {
  readonly #failures: number;
  readonly #successes: number;
  #health: RoutingHealth | undefined;
  #streak = 0;

  constructor(options: HysteresisOptions = {}) {
    this.#failures = options.failures ?? 3;
    this.#successes = options.successes ?? 2;
  }

  /** `sick` until the first check. */
  get health(): RoutingHealth {
    return this.#health ?? 'sick';
  }

  /** Records the result of a check. Returns the new state. */
  record(ok: boolean): RoutingHealth {
    if (this.#health === undefined) {
      this.#health = ok ? 'up' : 'sick';
      return this.#health;
    }
    if (ok === (this.#health === 'up')) this.#streak = 0;
    else {
      this.#streak += 1;
      if (this.#streak >= (ok ? this.#successes : this.#failures)) {
        this.#health = ok ? 'up' : 'sick';
        this.#streak = 0;
      }
    }
    return this.#health;
  }
}
