import { PresageError } from '../../../protocol/core/errors.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { Turns } from './turns.ts';

// A flood of misses must cost only misses. If the main thread began all of them, each turn of its event loop would take
// seconds. Purges and votes would be late, peers would take the PoP for dead, and most clients would leave before their
// response.
//
// So each turn begins only a few fetches, and the others wait here. A short burst, such as an installation of packages,
// is served in order. A queue that stands for seconds shows more misses than the PoP can take. It then gets a limit, and
// the surplus is refused before it costs anything.
//
// - The limit counts requests and no time, so a slow origin or a pause of the process causes no refusal.
// - A network may have as many requests in flight as places are free, so the busiest ones are refused first.
// - HTTP threads read the length of a standing queue from shared memory, and refuse without the main thread.

/** Fetches that begin in one turn: about 30 ms of work, and at least 100 a second. */
const TURN_FETCHES = { least: 16, perMs: 0.1, most: 64 };
/** Time after which a queue that has never been empty is standing, real ms. */
const BURST_MS = 2_000;
/** Places in a standing queue: one to two seconds of work. */
const PLACES = 1_024;

/** Shared by all refusals, which saves a stack trace for each. */
export const FLOODED = new PresageError(
  'HTTP_OVERLOADED',
  'more requests wait for a fetch than this PoP can take',
);

export type FetchQueueDeps = Pick<World, 'clock' | 'metrics'> & { readonly yieldTurn?: () => Promise<void> };

export class FetchQueue {
  /** The length of the queue while it is standing, and otherwise 0. */
  standing: Int32Array = new Int32Array(1);
  readonly #clock: World['clock'];
  readonly #turns: Turns | undefined;
  readonly #limit: Limit;
  #waiting = 0;
  #emptyAt = 0;

  /** Without `yieldTurn`, as in an HTTP thread, nothing waits. */
  constructor({ clock, metrics, yieldTurn }: FetchQueueDeps) {
    this.#clock = clock;
    this.#turns = yieldTurn && new Turns(clock, yieldTurn, TURN_FETCHES);
    this.#limit = declareLimit(metrics, 'http.fetches', {
      max: PLACES,
      used: () => Math.min(PLACES, Atomics.load(this.standing, 0)),
    });
  }

  /**
   * Returns false and counts a refusal if there is no place for a network with `inFlight` requests. `relayed` requests are
   * still on their way from an HTTP thread. Without them, that would fill each free place many times.
   */
  admit(inFlight: number, relayed = 0): boolean {
    const queued = Atomics.load(this.standing, 0);
    const standing = queued > 0 ? queued + relayed : 0;
    // Requests that do not wait here, such as long downloads, count only as far as they could be the waiting ones.
    const isFull = Math.min(inFlight, standing) >= PLACES - standing;
    if (isFull) this.#limit.reject();
    return !isFull;
  }

  /** Returns a promise if a fetch must wait for its turn. */
  turn(): Promise<void> | undefined {
    const turn = this.#turns?.take(1);
    if (!turn) return undefined;
    this.#count(1);
    return turn.then(() => this.#count(-1));
  }

  #count(change: number): void {
    const now = this.#clock.monotonic();
    if (this.#waiting === 0) this.#emptyAt = now;
    this.#waiting += change;
    Atomics.store(this.standing, 0, now - this.#emptyAt < BURST_MS ? 0 : this.#waiting);
  }
}
