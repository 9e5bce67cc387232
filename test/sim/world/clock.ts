import type { Clock } from '../../../protocol/core/ports/clock.ts';

interface Event {
  readonly at: number;
  readonly order: number;
  /** Undefined once cancelled. */
  run: (() => void) | undefined;
}

const before = (a: Event, b: Event): boolean => a.at < b.at || (a.at === b.at && a.order < b.order);

/** Virtual time in ms. Events that are due at the same time run in the order in which they were scheduled. */
export class VirtualClock {
  #now = 1_000_000;
  #order = 0;
  readonly #heap: Event[] = [];

  get now(): number {
    return this.#now;
  }

  /** Runs `run` once after `delayMs`. Returns a function that cancels the timer. */
  after(delayMs: number, run: () => void): () => void {
    const heap = this.#heap;
    const event: Event = { at: this.#now + Math.max(0, delayMs), order: this.#order++, run };
    let at = heap.push(event) - 1;
    while (at > 0) {
      const parent = (at - 1) >> 1;
      if (!before(event, heap[parent]!)) break;
      heap[at] = heap[parent]!;
      at = parent;
    }
    heap[at] = event;
    return () => {
      event.run = undefined;
    };
  }

  /** Runs the events of the next `ms`. Stops early when `done` returns true. */
  run(ms: number, done: () => boolean = () => false): void {
    const end = this.#now + ms;
    while (!done()) {
      const event = this.#next(end);
      if (!event) return;
      event.run?.();
    }
  }

  /**
   * Like `run`, but lets promise callbacks run before time advances. The simulated code must not wait for real I/O or
   * real timers.
   */
  async runSettled(ms: number, done: () => boolean = () => false): Promise<void> {
    const end = this.#now + ms;
    const turn = (resolve: () => void, reject: (error: unknown) => void) => {
      try {
        const event = done() ? undefined : this.#next(end);
        if (!event) {
          resolve();
          return;
        }
        event.run?.();
        // Events that are due at the same time share one turn of the event loop.
        for (let at = this.#at(this.#now); at; at = this.#at(this.#now)) at.run?.();
        setImmediate(turn, resolve, reject);
      } catch (error) {
        reject(error);
      }
    };
    // Node drains all ticks and microtasks between two turns of the event loop.
    await new Promise<void>((resolve, reject) => setImmediate(turn, resolve, reject));
  }

  /** The next event, if it is due at `now`. */
  #at(now: number): Event | undefined {
    const next = this.#heap[0];
    if (next?.at !== now) return undefined;
    this.#pop();
    return next;
  }

  /** Advances time to the next event, or to `end` if that is earlier. */
  #next(end: number): Event | undefined {
    for (;;) {
      const next = this.#heap[0];
      if (!next || next.at > end) {
        this.#now = end;
        return undefined;
      }
      this.#pop();
      if (!next.run) continue;
      this.#now = next.at;
      return next;
    }
  }

  #pop(): void {
    const heap = this.#heap;
    const last = heap.pop()!;
    if (heap.length === 0) return;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= heap.length) break;
      if (child + 1 < heap.length && before(heap[child + 1]!, heap[child]!)) child += 1;
      if (!before(heap[child]!, last)) break;
      heap[at] = heap[child]!;
      at = child;
    }
    heap[at] = last;
  }
}

/** Rounds timers up to whole ms and merges those that coincide, which makes broadcasts cheaper to simulate. */
export class CoalescingClock {
  readonly #clock: VirtualClock;
  readonly #due = new Map<number, (() => void)[]>();

  constructor(clock: VirtualClock) {
    this.#clock = clock;
  }

  /** Schedules `run`. The timer cannot be cancelled. */
  after(delayMs: number, run: () => void): () => void {
    const at = Math.ceil(this.#clock.now + delayMs);
    const known = this.#due.get(at);
    if (known) known.push(run);
    else {
      const due = [run];
      this.#due.set(at, due);
      this.#clock.after(at - this.#clock.now, () => {
        this.#due.delete(at);
        for (const act of due) act();
      });
    }
    return () => undefined;
  }
}

/** Unix time at virtual time 0: 14 November 2023, 22:13:20 UTC. */
export const EPOCH_MS = 1_700_000_000_000;

/** Returns the true time as the value of Date. */
export const httpDate = (clock: VirtualClock): string => new Date(EPOCH_MS + clock.now).toUTCString();

/**
 * One run of a simulated PoP, from its start to its exit or crash. Afterwards its timers do not fire, and its pending
 * disk and network operations never complete.
 */
export class ProcessLife {
  #alive = true;

  get alive(): boolean {
    return this.#alive;
  }

  end(): void {
    this.#alive = false;
  }

  /** Wraps `run` so that it does nothing once the process has ended. */
  while<A extends readonly unknown[]>(run: (...given: A) => void): (...given: A) => void {
    return (...given) => {
      if (this.#alive) run(...given);
    };
  }
}

/** Creates the clock for one run of a PoP. Its wall time may be skewed and may jump. */
export const lifeClock = (life: ProcessLife, clock: VirtualClock, skewMs: () => number): Clock => ({
  now: () => Math.floor(EPOCH_MS + clock.now + skewMs()),
  monotonic: () => clock.now,
  after: (delayMs, run) => clock.after(delayMs, life.while(run)),
});
