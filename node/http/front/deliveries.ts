import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { ClientSocket } from '../messages/messages.ts';

/** Idle time before a connection is closed, ms. Closing a busy one could collide with its next request. */
const IDLE_MS = 20;
const TIMEOUT_MS = 5_000;

interface Delivery {
  readonly tokens: readonly string[];
  /** Resolves with the monotonic time of the last write. */
  readonly written: Promise<number>;
  readonly received: PromiseWithResolvers<void>;
}

/**
 * Leased responses that the front may not have stored yet, so that a downstream purge would miss them. HTTP has no
 * receipts, but a front has processed a response when it sends another request on the connection, or closes it.
 */
export class Deliveries {
  readonly #clock: Clock;
  readonly #last = new Map<ClientSocket, Delivery | undefined>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Records that the front has processed the last response on a connection. */
  confirm(socket: ClientSocket): void {
    const delivery = this.#last.get(socket);
    if (!delivery) return;
    delivery.received.resolve();
    this.#last.set(socket, undefined);
  }

  add(socket: ClientSocket, tokens: readonly string[], written: Promise<number>): void {
    if (socket.destroyed) return;
    if (!this.#last.has(socket))
      socket.once('close', () => {
        this.confirm(socket);
        this.#last.delete(socket);
      });
    this.#last.set(socket, { tokens, written, received: Promise.withResolvers() });
  }

  /** Waits until the front has processed the responses with any of the tokens, or all. Throws `FRONT_UNREACHABLE`. */
  async settle(tokens: ReadonlySet<string> | undefined): Promise<void> {
    const open = [...this.#last].flatMap(([socket, delivery]) =>
      delivery?.tokens.some((token) => tokens?.has(token) ?? true) ? this.#receipt(socket, delivery) : [],
    );
    const receipts = await atMost(this.#clock, TIMEOUT_MS, Promise.all(open));
    if (!receipts) throw new PresageError('FRONT_UNREACHABLE', 'the front does not read its responses');
  }

  /** Closes this side of an idle connection, which makes the front close the other. */
  async #receipt(socket: ClientSocket, delivery: Delivery): Promise<void> {
    const idleAt = (await delivery.written) + IDLE_MS;
    this.#clock.after(Math.max(0, idleAt - this.#clock.monotonic()), () => {
      if (this.#last.get(socket) === delivery) socket.end();
    });
    await delivery.received.promise;
  }
}
