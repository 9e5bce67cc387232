import type { ActorRef } from '../../actors/kernel/actor.ts';
import type { Supervisor } from '../../actors/kernel/supervisor.ts';
import type { ActorSystem } from '../../actors/kernel/system.ts';
import { INTENSITY } from '../../actors/supervision/intensity.ts';
import { witnessesAmong } from '../../protocol/admin/operator/authority.ts';
import type { WantedDocument } from '../../protocol/cluster/charter/messages.ts';
import type { Standing } from '../../protocol/cluster/charter/standing.ts';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { coded, type PresageError } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Clock } from '../../protocol/core/ports/clock.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import {
  Courier,
  type CourierDeps,
  type CourierInput,
  type CourierMessage,
  type DocumentSource,
  Duties,
} from './document-courier.ts';
import { type DocumentHolder, Spreader, type SpreaderMessage } from './document-spreader.ts';

/** How long the actors may take to stop, real ms. */
const STOP_MS = 1_000;
/** Maximum number of peers whose standing is kept. */
const PEERS = 1_024;

export interface DocumentExchangeDeps extends CourierDeps {
  readonly system: ActorSystem;
  readonly clock: Clock;
  readonly holder: DocumentHolder;
  /** Called when the actors reach their restart limit. */
  failed(error: PresageError): void;
}

/**
 * Spreads operator documents, serves them to peers, and fetches missing ones from them. Its actors have a supervisor
 * outside the tree of the PoP, because they start before that tree.
 */
export class DocumentExchange {
  readonly #clock: Clock;
  readonly #peers: Peers;
  readonly #actor: ActorRef<CourierMessage>;
  readonly #spreader: ActorRef<SpreaderMessage>;
  readonly #standings = new BoundedMap<PopId, Standing>(PEERS);
  readonly #supervisor: Supervisor;
  readonly #started: Promise<void>;
  #closed = false;

  constructor(deps: DocumentExchangeDeps) {
    const { system, clock, failed } = deps;
    const duties = new Duties();
    this.#clock = clock;
    this.#peers = deps.peers;
    this.#actor = system.reference('documents', { capacity: 4_096, overflow: 'refuse' });
    system.run<CourierMessage, CourierInput>(this.#actor, (context) => new Courier(deps, duties, context));
    this.#spreader = system.reference('spreader', { capacity: 4_096, overflow: 'refuse' });
    const spreading = { ...deps, standings: this.#standings };
    system.run(this.#spreader, (context) => new Spreader(spreading, context));
    this.#supervisor = system.group('documents', 'one-for-one', INTENSITY, [this.#actor, this.#spreader]);
    this.#supervisor.onFailure = failed;
    this.#started = this.#supervisor.start().catch((error: unknown) => failed(coded(error)));
  }

  /** Tells the connected peers that the standing of this PoP has changed. */
  spread(): void {
    if (!this.#closed) this.#spreader.notify({ type: 'changed' });
  }

  /** Returns what a peer has reported last. Undefined if it has not been connected, or its release does not report it. */
  standingOf(peer: PopId): Standing | undefined {
    return this.#standings.get(peer);
  }

  /** Whether so many peers obey the charter with this hash that a correct one is among them. */
  isWitnessed(hash: string): boolean {
    const peers = this.#peers.connected();
    const witnesses = peers.filter((peer) => this.standingOf(peer)?.charter.hash === hash);
    return witnesses.length >= witnessesAmong(peers.length);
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
