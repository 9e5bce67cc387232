import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { Gate, type Kind } from '../../platform/gate.ts';
import { type FetchQueue, patienceOf, QUEUED_MAX, SPARING_MS } from '../admission/fetch-queue.ts';
import type { HttpResponse } from '../messages/messages.ts';
import type { Relay } from './relay.ts';

/** A request that needs the main thread. */
export interface Queued {
  readonly network: string;
  readonly kind: Kind;
  readonly response: HttpResponse;
  enter(hasWaited: boolean): void;
  expire(): void;
}

/** Keeps requests in their thread while the main thread has enough of them. Fetches also wait while its own queue is long. */
export class RelayQueue {
  readonly #clock: Clock;
  readonly #relay: Pick<Relay, 'backlog'>;
  readonly #fetches: FetchQueue;
  readonly #gate: Gate;
  /** The time at which a request of each kind last entered, monotonic ms. */
  readonly #enteredAt: Record<Kind, number> = { read: 0, write: 0, cached: 0 };

  constructor(clock: Clock, relay: Pick<Relay, 'backlog'>, fetches: FetchQueue, threads: number) {
    this.#clock = clock;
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

  add({ network, kind, response, enter, expire }: Queued): void {
    const since = this.#clock.monotonic();
    if (this.#gate.isFree(network, kind)) {
      this.#enteredAt[kind] = since;
      enter(false);
      return;
    }
    const leave = this.#gate.wait({
      network,
      kind,
      patienceMs: patienceOf(this.#gate, kind),
      enter: () => {
        response.off('close', leave);
        this.#enteredAt[kind] = this.#clock.monotonic();
        this.#fetches.recordWait(since);
        enter(true);
      },
      expire: () => {
        response.off('close', leave);
        expire();
      },
    });
    response.once('close', leave);
  }

  get #hasRoom(): boolean {
    return this.#relay.backlog + this.#fetches.waiting < QUEUED_MAX;
  }
}
