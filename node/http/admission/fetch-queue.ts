import { PresageError } from '../../../protocol/core/errors.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { Gate, type Kind } from '../../platform/gate.ts';
import type { Machine } from '../../platform/machine.ts';
import type { Signal } from '../messages/cancellation.ts';
import { SAFE_METHODS } from '../messages/messages.ts';
import { during, type Stopwatch, waitInLine } from '../messages/stopwatch.ts';
import { Turns } from './turns.ts';

// A flood of misses must cost only misses. If the main thread began all of them, each turn of its event loop would take
// seconds. Purges and votes would be late, peers would take the PoP for dead, and most clients would leave before their
// response.
//
// So each turn begins only a few fetches, and the others wait at a gate. HTTP threads read its length from shared memory, and
// keep their requests at gates of their own while it is long. A request that waits in vain then costs the main thread nothing.

/** Fetches that begin in one turn: about 30 ms of work, and at least 100 a second. */
const TURN_FETCHES = { least: 16, perMs: 0.1, most: 64 };
/** Time between two fetches at that least rate, real ms. */
export const SPARING_MS = 10;
/** Length of the queue from which the processor counts as busy: several turns of work. */
export const QUEUED_MAX = 4 * TURN_FETCHES.most;
/** Longest wait for the processor, real ms: of a read in a flood, and of anything else that may be refused. */
const PATIENCE_MS = { flood: 10_000, usual: 30_000 };

/**
 * Returns how long a new request may wait for the processor, real ms. Reads get the short wait only if many networks wait.
 * Networks take turns, so the long lines of a few barely delay another network, and refusing them would gain nothing.
 */
export function patienceOf(gate: Gate, kind: Kind): number {
  if (kind === 'cached') return Number.POSITIVE_INFINITY;
  return PATIENCE_MS[kind === 'read' && gate.networksOf(kind) >= QUEUED_MAX ? 'flood' : 'usual'];
}

/** Shared by all refusals, which saves a stack trace for each. */
export const FLOODED = new PresageError('HTTP_OVERLOADED', 'the request has waited too long for its turn');

export const kindOf = (method = ''): Kind => (SAFE_METHODS.has(method) ? 'read' : 'write');

export type FetchQueueDeps = Pick<World, 'clock' | 'metrics'> & Pick<Machine, 'files' | 'yieldTurn'>;

export class FetchQueue {
  /** The length of the main thread's queue. */
  length: Int32Array = new Int32Array(1);
  readonly limit: Limit;
  readonly #clock: World['clock'];
  readonly #turns: Turns;
  readonly #gate: Gate;
  readonly #hasMemoryFor: (kind: Kind) => boolean;
  /** Start of the last fetch, monotonic ms. */
  #begunAt = Number.NEGATIVE_INFINITY;

  /** `hasMemory` tells whether a further read fits while this many wait. */
  constructor({ clock, metrics, files, yieldTurn }: FetchQueueDeps, hasMemory: (waiting: number) => boolean) {
    const turns = new Turns(clock, yieldTurn, TURN_FETCHES);
    this.#clock = clock;
    this.#turns = turns;
    this.limit = declareLimit(metrics, 'http.fetches', { max: PATIENCE_MS.flood });
    // While open files run short, begin one fetch per `SPARING_MS`. A burst would use up their reserve.
    const hasFile = () => clock.monotonic() - this.#begunAt >= SPARING_MS || !files.areShort();
    this.#hasMemoryFor = (kind) => kind === 'write' || hasMemory(this.#gate.size);
    this.#gate = new Gate(clock, {
      isOpen: (kind) => turns.hasCredit && this.#hasMemoryFor(kind) && hasFile(),
      reopens: () => turns.take(0),
    });
  }

  get waiting(): number {
    return Atomics.load(this.length, 0);
  }

  /** Returns a promise if a fetch must wait for its turn. It rejects with the reason of the signal, or with `FLOODED`, which the caller counts. */
  turn(network: string, kind: Kind, signal: Signal, stopwatch?: Stopwatch): Promise<void> | undefined {
    signal.throwIfAborted();
    if (!this.#gate.isFree(network, kind)) return this.#wait(network, kind, signal, stopwatch);
    this.#record(stopwatch);
    return during(stopwatch, 'processor', this.#begin());
  }

  async #wait(network: string, kind: Kind, signal: Signal, stopwatch: Stopwatch | undefined): Promise<void> {
    const inLine = { clock: this.#clock, signal, stopwatch, patienceMs: patienceOf(this.#gate, kind) };
    const waiting = waitInLine(this.#hasMemoryFor(kind) ? 'processor' : 'memory', inLine, (entered) =>
      this.#gate.wait({
        network,
        kind,
        enter: () => {
          void this.#begin();
          entered();
        },
      }),
    );
    Atomics.store(this.length, 0, this.#gate.size);
    const end = await waiting;
    Atomics.store(this.length, 0, this.#gate.size);
    if (end !== 'entered') throw end === 'expired' ? FLOODED : signal.reason;
    this.#record(stopwatch);
  }

  /** Shows the whole wait of a fetch as the use of the limit, also the part in its HTTP thread. */
  #record(stopwatch: Stopwatch | undefined): void {
    const ms = stopwatch?.read()?.processor;
    if (ms) this.limit.record(ms);
  }

  #begin(): Promise<void> | undefined {
    this.#begunAt = this.#clock.monotonic();
    return this.#turns.take(1);
  }
}
