import type { Clock } from '../../protocol/core/ports/clock.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';

// A crowd is no attack, and no count tells the two apart. So whatever finds no room waits, and is refused only once it has
// waited too long. It waits at a *gate*: a connection for memory, a request for its network's quota, a miss for the processor.
//
// A crawler has 900 misses at a gate, and a visitor comes with one. Each network has its own line, and the lines take
// turns, so the visitor is second. An order is next: writes have lines of their own, which get every other turn.
//
// - A gate has no maximum length. Those who wait take memory, which is measured (`node/http/listeners/shedding.ts`).
// - Room may come from another thread or from a garbage collection, neither of which sends an event. So a gate polls.

/** Interval at which a closed gate is tried again, real ms. */
const POLL_MS = 10;
/** Waiters that enter in a row. The next measurement of the memory must see them before more follow. */
const BATCH = 64;

/** The kinds of waiters, which take turns. */
export type Kind = 'write' | 'read' | 'cached';

export interface GateRules {
  /** Whether any waiter of this kind may enter now. */
  isOpen(kind: Kind): boolean;
  /** Whether one of this network may. By default, all may. */
  hasRoom?(network: string, kind: Kind): boolean;
  /** Returns a promise if the rules know when to try again. */
  reopens?(): Promise<void> | undefined;
}

export interface Waiter {
  readonly network: string;
  readonly kind: Kind;
  /** Must take the room before it returns. */
  enter(): void;
}

/** The waiters of one network, oldest first, each with the function that takes it out of the line. */
type Line = Map<Waiter, () => void>;

export class Gate {
  /** Number of waiters. */
  size = 0;
  readonly #clock: Clock;
  readonly #rules: GateRules;
  /** Both the kinds and their networks are in the order of their turns. */
  readonly #lines = new Map<Kind, Map<string, Line>>([
    ['write', new Map()],
    ['read', new Map()],
    ['cached', new Map()],
  ]);
  #isPolling = false;
  #isServing = false;

  constructor(clock: Clock, rules: GateRules) {
    this.#clock = clock;
    this.#rules = rules;
  }

  /** Whether a newcomer may enter without waiting. Those who wait already get the room first. */
  isFree(network: string, kind: Kind): boolean {
    if (this.size > 0) this.#serve();
    const { isOpen, hasRoom } = this.#rules;
    return this.waitingOf(network, kind) === 0 && isOpen(kind) && (hasRoom?.(network, kind) ?? true);
  }

  /** Returns the number of networks that have waiters of a kind. */
  networksOf(kind: Kind): number {
    return this.#lines.get(kind)?.size ?? 0;
  }

  waitingOf(network: string, kind: Kind): number {
    return this.#lines.get(kind)?.get(network)?.size ?? 0;
  }

  /** Returns a function with which the waiter leaves, unless it has entered. `waitInLine` adds a deadline. */
  wait(waiter: Waiter): () => void {
    const { network, kind } = waiter;
    const lines = this.#lines.get(kind) as Map<string, Line>;
    const line: Line = lines.get(network) ?? new Map();
    const leave = (): void => {
      if (!line.delete(waiter)) return;
      if (line.size === 0) lines.delete(network);
      this.size -= 1;
    };
    lines.set(network, line.set(waiter, leave));
    this.size += 1;
    if (!this.#isPolling) void this.#poll();
    return leave;
  }

  async #poll(): Promise<void> {
    this.#isPolling = true;
    while (this.size > 0) {
      await (this.#rules.reopens?.() ?? sleep(this.#clock, POLL_MS));
      this.#serve();
    }
    this.#isPolling = false;
  }

  #serve(): void {
    // A waiter that enters may come to this gate again.
    if (this.#isServing) return;
    this.#isServing = true;
    try {
      for (let count = 0; count < BATCH && this.#letOneIn(); count += 1);
    } finally {
      this.#isServing = false;
    }
  }

  #letOneIn(): boolean {
    for (const [kind, lines] of this.#lines) {
      if (lines.size === 0 || !this.#rules.isOpen(kind)) continue;
      for (const [network, line] of lines) {
        const [first] = line;
        if (!first || this.#rules.hasRoom?.(network, kind) === false) continue;
        moveToEnd(this.#lines, kind, lines);
        moveToEnd(lines, network, line);
        const [waiter, leave] = first;
        leave();
        waiter.enter();
        return true;
      }
    }
    return false;
  }
}

function moveToEnd<Key, Value>(map: Map<Key, Value>, key: Key, value: Value): void {
  map.delete(key);
  map.set(key, value);
}
