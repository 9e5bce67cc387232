import type { ActorRef } from '../../actors/kernel/actor.ts';
import type { Supervisor } from '../../actors/kernel/supervisor.ts';
import type { ActorSystem } from '../../actors/kernel/system.ts';
import { INTENSITY } from '../../actors/supervision/intensity.ts';
import type { WantedDocument } from '../../protocol/charter/messages.ts';
import { coded, type PresageError } from '../../protocol/errors.ts';
import type { Clock } from '../../protocol/ports/clock.ts';
import {
  Courier,
  type CourierDeps,
  type CourierMessage,
  type DocumentSource,
  Duties,
  type Message,
} from './document-courier.ts';

/** How long the actor may take to stop, real ms. */
const STOP_MS = 1_000;

export interface DocumentExchangeDeps extends CourierDeps {
  readonly system: ActorSystem;
  readonly clock: Clock;
  /** Called when the actor reaches its restart limit. */
  failed(error: PresageError): void;
}

/**
 * Serves operator documents to peers, and fetches missing ones from them. Its actor has a supervisor outside the tree of
 * the PoP, because it starts before that tree.
 */
export class DocumentExchange {
  readonly #clock: Clock;
  readonly #actor: ActorRef<CourierMessage>;
  readonly #supervisor: Supervisor;
  readonly #started: Promise<void>;
  #closed = false;

  constructor(deps: DocumentExchangeDeps) {
    const { system, clock, failed } = deps;
    const duties = new Duties();
    this.#clock = clock;
    this.#actor = system.reference('documents', { capacity: 4_096, overflow: 'refuse' });
    system.run<CourierMessage, Message>(this.#actor, (context) => new Courier(deps, duties, context));
    this.#supervisor = system.group('documents', 'one-for-one', INTENSITY, [this.#actor]);
    this.#supervisor.onFailure = failed;
    this.#started = this.#supervisor.start().catch((error: unknown) => failed(coded(error)));
  }

  /** Adds a source of documents for the requests of peers. */
  offer(source: DocumentSource): void {
    this.#actor.notify({ type: 'offer', source });
  }

  /**
   * Queries peers one by one until `accept` returns a value. `accept` must verify the document and throw if it is
   * invalid. Returns `undefined` once `needed` returns false or the exchange is closed.
   */
  async obtain<T>(
    wanted: WantedDocument,
    accept: (signed: Uint8Array) => T,
    needed: () => boolean,
  ): Promise<T | undefined> {
    if (this.#closed) return undefined;
    const { promise, resolve } = Promise.withResolvers<T | undefined>();
    const take = (signed: Uint8Array) => {
      const found = accept(signed);
      if (found !== undefined) resolve(found);
      return found !== undefined;
    };
    this.#actor.notify({
      type: 'obtain',
      search: { wanted, needed, accept: take, abandon: () => resolve(undefined) },
    });
    return promise;
  }

  /** Calls `act` once after `delayMs`, real time, unless closed by then. */
  after(delayMs: number, act: () => void): void {
    if (this.#closed) return;
    this.#actor.notify({ type: 'after', timer: { dueAt: this.#clock.monotonic() + delayMs, act } });
  }

  async close(): Promise<void> {
    this.#closed = true;
    await this.#started;
    await this.#supervisor.stop(STOP_MS);
  }
}
