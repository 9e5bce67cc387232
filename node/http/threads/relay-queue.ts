import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { Gate, type Kind } from '../../platform/gate.ts';
import type { Memory } from '../../platform/memory.ts';
import { type FetchQueue, patienceOf, QUEUED_MAX, SPARING_MS } from '../admission/fetch-queue.ts';
import { Cancellation } from '../messages/cancellation.ts';
import type { HttpResponse } from '../messages/messages.ts';
import { type Stopwatch, waitInLine } from '../messages/stopwatch.ts';
import type { Relay } from './relay.ts';

/** A request that needs the main thread. */
export interface Queued {
  readonly network: string;
  readonly kind: Kind;
  readonly response: HttpResponse;
  readonly stopwatch?: Stopwatch;
  enter(hasWaited: boolean): void;
  expire(): void;
}

/** Keeps requests in their thread while the main thread has enough of them. Fetches also wait while its own queue is long. */
export class RelayQueue {
  readonly #clock: Clock;
  readonly #memory: Memory;
  readonly #relay: Pick<Relay, 'backlog'>;
  readonly #fetches: FetchQueue;
  readonly #gate: Gate;
  /** The time at which a request of each kind last entered, monotonic ms. */
  readonly #enteredAt: Record<Kind, number> = { read: 0, write: 0, cached: 0 };

  constructor(
    { clock, memory }: { readonly clock: Clock; readonly memory: Memory },
    relay: Pick<Relay, 'backlog'>,
    fetches: FetchQueue,
    threads: number,
  ) {
    this.#clock = clock;
    this.#memory = memory;
    this.#relay = relay;
    this.#fetches = fetches;
    // Admit a few fetches even while the main thread's queue is long.
    // Requests that only seemed cached could otherwise keep this gate shut.
    const isDue = (kind: Kind) => clock.monotonic() - this.#enteredAt[kind] >= threads * SPARING_MS;
    this.#gate = new Gate(clock, {
      isOpen: (kind) => this.#hasRoom || (relay.backlog < QUEUED_MAX && (kind === 'cached' || isDue(kind))),
    });
  }

  /** Whether any request may go at once, whatever its kind. */
  get isClear(): boolean {
    return this.#gate.size === 0 && this.#hasRoom;
  }

  add({ network, kind, response, stopwatch, enter, expire }: Queued): void {
    const clock = this.#clock;
    const go = (hasWaited: boolean) => {
      this.#enteredAt[kind] = clock.monotonic();
      enter(hasWaited);
    };
    if (this.#gate.isFree(network, kind)) {
      go(false);
      return;
    }
    const signal = new Cancellation();
    const left = () => signal.abort(undefined);
    response.once('close', left);
    const inLine = { clock, signal, stopwatch, patienceMs: patienceOf(this.#gate, kind) };
    void waitInLine(this.#memory.isExhausted ? 'memory' : 'processor', inLine, (entered) =>
      this.#gate.wait({
        network,
        kind,
        enter() {
          entered();
          go(true);
        },
      }),
    ).then((end) => {
      response.off('close', left);
      if (end === 'expired') expire();
    });
  }

  get #hasRoom(): boolean {
    return this.#relay.backlog + this.#fetches.waiting < QUEUED_MAX;
  }
}
