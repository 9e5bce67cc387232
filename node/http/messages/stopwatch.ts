import {
  addWaited,
  entriesOf,
  WAIT_NAMES,
  type Waited,
  type WaitName,
} from '../../../protocol/admin/monitoring/waited.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { LoopLag } from '../../platform/loop-lag.ts';
import type { Signal } from './cancellation.ts';

// Why was this request slow? Each request that is no hit in memory has a stopwatch. It runs from the request's arrival, in
// whichever thread that was, and charges each millisecond to one name (`WAITS`).
//
// A miss waits 2 s in its HTTP thread, 1 s for a connection, and 300 ms for the response. Its line in the log has
// `processor` 2,000, `connection` 1,000 and `origin` 300, and a duration of 3.3 s.
//
// - The names add up to the duration. Time in which no wait is open is `other`.
// - Time for which the event loop was behind is `processor`, whatever the request has waited for (`platform/loop-lag.ts`).
// - A fetch is charged to the request that has started it. Those that share it wait for `collapsed`.
// - A request that stands in a line does so through `waitInLine`. Any other wait is named with `during`.

/** Duration below which a request has not waited, real ms. It then costs the reports nothing. */
const PROMPT_MS = 1;

/** When a request has arrived, and what it has waited for since. It can be sent to another thread. */
export interface Arrival {
  /** The time at which its head was complete, monotonic ms. All threads share that clock. */
  readonly at: number;
  readonly waited: Waited;
}

/**
 * Names the wait of a request that has had no stopwatch until `now`, monotonic ms. The way from one turn or thread to
 * the next is a wait for `processor`.
 */
export function heldFor(name: WaitName, { at, waited }: Arrival, now: number): Arrival {
  const unnamedMs = Object.values(waited).reduce((rest, ms) => rest - ms, now - at);
  return { at, waited: { ...waited, [name]: (waited[name] ?? 0) + Math.max(0, unnamedMs) } };
}

/** Like `Stopwatch.read`, for a request that is answered `now`, monotonic ms, as soon as it is taken up. */
export const waitedSince = (arrival: Arrival, now: number): Waited | undefined =>
  now - arrival.at < PROMPT_MS ? undefined : heldFor('processor', arrival, now).waited;

/** Returns the Unix ms of a time on the monotonic clock. */
export const unixTimeOf = (clock: Pick<Clock, 'now' | 'monotonic'>, at: number): number =>
  Math.floor(clock.now() - (clock.monotonic() - at));

/** Returns the demand ms of a time on the monotonic clock. */
export const demandTimeOf = ({ clock, demand }: Pick<World, 'clock' | 'demand'>, at: number): number =>
  demand.now() - Math.floor(demand.speed * (clock.monotonic() - at));

export interface StopwatchDeps {
  readonly clock: Pick<Clock, 'monotonic'>;
  readonly loop: LoopLag;
}

export class Stopwatch {
  /** See `Arrival.at`. */
  readonly startedAt: number;
  readonly #deps: StopwatchDeps;
  readonly #waited: Waited;
  /** The ranks of the open waits. The lowest is charged. */
  readonly #open: number[] = [];
  #chargedUntil: number;
  #unwatch: (() => void) | undefined;
  #isStopped = false;

  /** Without `arrival`, the request arrives now. */
  constructor(deps: StopwatchDeps, arrival?: Arrival) {
    const now = deps.clock.monotonic();
    this.#deps = deps;
    this.startedAt = arrival?.at ?? now;
    this.#waited = arrival ? heldFor('processor', arrival, now).waited : {};
    this.#chargedUntil = now;
  }

  /** Opens a wait, and returns the function that ends it. Call that once. A guess counts only while nothing else is open. */
  begin(name: WaitName, isGuess = false): () => void {
    const rank = WAIT_NAMES.indexOf(name) + (isGuess ? WAIT_NAMES.length : 0);
    this.charge();
    this.#open.push(rank);
    if (!this.#isStopped) this.#unwatch ??= this.#deps.loop.watch();
    return () => {
      this.charge();
      this.#open.splice(this.#open.indexOf(rank), 1);
      if (this.#open.length === 0) this.#release();
    };
  }

  /** Moves time that was charged to `name` to the causes that another PoP reports, as far as there is any. */
  explain(name: WaitName, causes: Waited): void {
    this.charge();
    for (const [cause, reportedMs] of entriesOf(causes)) {
      const ms = Math.min(reportedMs, this.#waited[name] ?? 0);
      if (ms > 0) addWaited(this.#waited, { [name]: -ms, [cause]: ms });
    }
  }

  /** Charges nothing from now on. An endless stream is not slow, however long it lasts. */
  stop(): void {
    this.charge();
    this.#isStopped = true;
    this.#release();
  }

  /** Returns the waits so far, or `undefined` if there was none worth reporting. */
  read(): Waited | undefined {
    this.charge();
    return this.#chargedUntil - this.startedAt < PROMPT_MS ? undefined : { ...this.#waited };
  }

  /** Returns what another stopwatch needs to go on. */
  get arrival(): Arrival {
    return { at: this.startedAt, waited: this.read() ?? {} };
  }

  #release(): void {
    this.#unwatch?.();
    this.#unwatch = undefined;
  }

  /** Charges the time since the last call. Only the latest delay of the event loop is known, so call it at each step of a wait. */
  charge(): void {
    if (this.#isStopped) return;
    const { clock, loop } = this.#deps;
    const now = clock.monotonic();
    const ms = now - this.#chargedUntil;
    const lateMs = Math.min(ms, loop.lagMs());
    const name = WAIT_NAMES[Math.min(...this.#open) % WAIT_NAMES.length] ?? 'other';
    const waited = this.#waited;
    if (lateMs > 0) waited.processor = (waited.processor ?? 0) + lateMs;
    if (ms > lateMs) waited[name] = (waited[name] ?? 0) + ms - lateMs;
    this.#chargedUntil = now;
  }
}

/** Returns `work`. If it is a promise, charges the time until it settles to a name. Background work has no stopwatch. */
export function during<Work>(
  stopwatch: Stopwatch | undefined,
  name: WaitName,
  work: Work,
  isGuess = false,
): Work {
  if (stopwatch && work instanceof Promise) {
    const end = stopwatch.begin(name, isGuess);
    work.then(end, end);
  }
  return work;
}

/** A request that stands in a line. */
export interface InLine {
  readonly clock: Pick<Clock, 'after'>;
  /** The longest wait, real ms. May be infinite. */
  readonly patienceMs: number;
  /** Aborts when the request is no longer wanted. */
  readonly signal: Signal | undefined;
  readonly stopwatch?: Stopwatch | undefined;
}

export type LineEnd = 'entered' | 'expired' | 'aborted';

/**
 * Waits until a request's turn has come, its patience has ended, or its signal aborts. `join` puts it into the line, and
 * returns the function that takes it out early. The line calls `enter` once the request has its place.
 */
export function waitInLine(
  name: WaitName,
  { clock, patienceMs, signal, stopwatch }: InLine,
  join: (enter: () => void) => () => void,
): Promise<LineEnd> {
  if (signal?.aborted) return Promise.resolve('aborted');
  const { promise, resolve } = Promise.withResolvers<LineEnd>();
  const endWait = stopwatch?.begin(name);
  const end = (how: LineEnd): void => {
    cancelDeadline?.();
    signal?.removeEventListener('abort', abort);
    endWait?.();
    if (how !== 'entered') leave();
    resolve(how);
  };
  const abort = () => end('aborted');
  const cancelDeadline = Number.isFinite(patienceMs)
    ? clock.after(patienceMs, () => end('expired'))
    : undefined;
  signal?.addEventListener('abort', abort);
  const leave = join(() => end('entered'));
  return promise;
}
