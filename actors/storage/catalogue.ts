import type { HeldReplica } from '../../protocol/catalogue/held-replica.ts';
import { type NextCall, PostponedRows } from '../../protocol/catalogue/holdings.ts';
import {
  CATALOGUE_PROTOCOL,
  CATALOGUE_TOPIC,
  type CatalogueDelta,
  type CatalogueRow,
} from '../../protocol/catalogue/messages.ts';
import { codeOf } from '../../protocol/errors.ts';
import type { PopId } from '../../protocol/ids.ts';
import type { PurgeNotice } from '../../protocol/invalidation/purge.ts';
import type { Gossip, Verdict } from '../../protocol/ports/gossip.ts';
import type { Peers } from '../../protocol/ports/peers.ts';
import type { Streams } from '../../protocol/ports/streams.ts';
import type { ActorContext, Behavior, CreateBehavior } from '../kernel/actor.ts';
import type { ReplicaStore } from './replicas.ts';

/** Changes are gathered so long before they are gossiped, ms. */
const ANNOUNCE_MS = 200;
/**
 * Gossip does not tell of its last message that was lost: the position is told again, after twice as long each time, as
 * the Trickle timers of RFC 6206 do, ms.
 */
const FIRST_REMINDER_MS = 2_000;
const LAST_REMINDER_MS = 64_000;
/** Housekeeping: contents that nothing names, a comparison with some peers. */
const TICK_MS = 5_000;
/** Peers asked each time for what was missed, in case no reminder came through either. */
const ASK_PEERS = 2;
const CALL_DEADLINE_MS = 15_000;
/** Replicas checked in one turn after a purge by tag or prefix. */
const SWEEP = 2_000;
/** Calls in one exchange with one peer; 4,096 shards never need more pages. */
const MAX_CALLS = 5_000;

export type CatalogueMessage =
  /** These purges are in force: what they make unusable is dropped. */
  { readonly type: 'purged'; readonly purges: readonly PurgeNotice[] };

/** The messages above, and those that the actor sends itself. */
type Message =
  | CatalogueMessage
  | { readonly type: 'announce' }
  | { readonly type: 'remind'; readonly quietMs: number }
  | { readonly type: 'sweep' }
  | { readonly type: 'tick' };

export interface CatalogueDeps {
  readonly index: ReplicaStore;
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly demand: { now(): number };
}

/** Tells the cluster what is held here and in which version, hears the same of the others, and keeps the store tidy. */
export const createCatalogue =
  (deps: CatalogueDeps): CreateBehavior<Message> =>
  (context) =>
    new CatalogueActor(deps, context);

class CatalogueActor implements Behavior<Message> {
  readonly #deps: CatalogueDeps;
  readonly #context: ActorContext<Message>;
  readonly #unwatch: () => void;
  /** Peers that are being asked. */
  readonly #asking = new Set<PopId>();
  readonly #early = new PostponedRows();
  #announcing = false;
  #cancelReminder: (() => void) | undefined;
  /** The sweep under way, and whether another must follow because of a purge that came meanwhile. */
  #sweep: Iterator<HeldReplica> | undefined;
  #sweepAgain = false;
  #stopped = false;
  #turn = 0;

  constructor(deps: CatalogueDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    const { index, gossip, streams, peers } = deps;
    gossip.subscribe(CATALOGUE_TOPIC, (author, delta) => this.#heard(author, delta));
    streams.handle(CATALOGUE_PROTOCOL, async (_from, call) => {
      await index.listed;
      return index.catalogue.log.answer(call);
    });
    index.onAnnounce = () => this.#scheduleAnnounce();
    this.#unwatch = peers.watch((peer, up) => {
      if (up) this.#ask(peer, index.catalogue.peers.first(peer));
    });
    for (const peer of peers.connected()) this.#ask(peer, index.catalogue.peers.first(peer));
    context.every(TICK_MS, { type: 'tick' });
    this.#scheduleAnnounce();
  }

  receive(message: Message): void | Promise<void> {
    switch (message.type) {
      case 'purged':
        return this.#purged(message.purges);
      case 'sweep':
        return this.#sweepOn();
      case 'announce':
        return this.#announce();
      case 'remind':
        return this.#remind(message.quietMs);
      case 'tick':
        return this.#tick();
    }
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    this.#unwatch();
    this.#cancelReminder?.();
    this.#deps.index.onAnnounce = () => undefined;
    await this.#deps.index.flush();
  }

  async #commit(change: Parameters<ReplicaStore['commit']>[0]): Promise<void> {
    try {
      await this.#deps.index.commit(change);
    } catch (error) {
      this.#context.metrics.count('errors_total', { code: codeOf(error, 'STORE_IO') });
      this.#context.log.error('the catalogue could not be written', { code: codeOf(error, 'STORE_IO') });
    }
  }

  async #purged(purges: readonly PurgeNotice[]): Promise<void> {
    if (purges.some(({ body }) => body.target.kind !== 'url')) this.#beginSweep();
    await this.#commit(this.#deps.index.catalogue.purged(purges));
  }

  #beginSweep(): void {
    if (this.#sweep) {
      this.#sweepAgain = true;
      return;
    }
    this.#sweep = this.#deps.index.catalogue.inventory[Symbol.iterator]();
    this.#context.self.tell({ type: 'sweep' });
  }

  async #sweepOn(): Promise<void> {
    if (!this.#sweep) return;
    const { change, done } = this.#deps.index.catalogue.sweep(this.#sweep, SWEEP);
    if (done) {
      this.#sweep = undefined;
      if (this.#sweepAgain) {
        this.#sweepAgain = false;
        this.#beginSweep();
      }
    } else this.#context.self.tell({ type: 'sweep' });
    await this.#commit(change);
  }

  #scheduleAnnounce(): void {
    if (this.#announcing || this.#stopped) return;
    this.#announcing = true;
    void this.#deps.index.listed.then(() => this.#context.schedule(ANNOUNCE_MS, { type: 'announce' }));
  }

  async #announce(): Promise<void> {
    this.#announcing = false;
    const { log } = this.#deps.index.catalogue;
    const delta = log.publish();
    if (!delta) return;
    if (log.unpublished > 0) this.#scheduleAnnounce();
    this.#remindAfter(FIRST_REMINDER_MS);
    await this.#publish(delta);
  }

  #remindAfter(quietMs: number): void {
    this.#cancelReminder?.();
    this.#cancelReminder = this.#context.schedule(quietMs, { type: 'remind', quietMs });
  }

  async #remind(quietMs: number): Promise<void> {
    if (this.#stopped) return;
    this.#remindAfter(Math.min(2 * quietMs, LAST_REMINDER_MS));
    await this.#publish(this.#deps.index.catalogue.log.reminder());
  }

  async #publish(delta: CatalogueDelta): Promise<void> {
    await this.#deps.gossip.publish(CATALOGUE_TOPIC, delta).catch((error: unknown) => {
      this.#context.metrics.count('gossip_failures_total', { topic: 'catalogue', code: codeOf(error) });
    });
  }

  #heard(author: PopId, delta: CatalogueDelta): Verdict {
    this.#learn(delta.rows);
    this.#ask(author, this.#deps.index.catalogue.peers.heard(author, delta));
    return { verdict: 'accept' };
  }

  #learn(rows: readonly CatalogueRow[]): void {
    const early = this.#take(rows);
    if (early > 0) this.#context.metrics.count('errors_total', { code: 'CLOCK_SKEW' }, early);
  }

  /** The number of rows that are put off until the clocks agree. */
  #take(rows: readonly CatalogueRow[]): number {
    const { index, demand } = this.#deps;
    const now = { real: this.#context.clock.now(), demand: demand.now() };
    const { change, early } = index.catalogue.learn(rows, now);
    this.#early.add(early);
    void this.#commit(change);
    return early.length;
  }

  /** Asks a peer until it has no more to tell; one such conversation a peer. */
  #ask(peer: PopId, first: NextCall): void {
    const { peers } = this.#deps;
    if (!first || this.#stopped || this.#asking.has(peer) || !peers.connected().includes(peer)) return;
    this.#asking.add(peer);
    this.#converse(peer, first)
      .catch((error: unknown) => {
        this.#context.metrics.count('catalogue_call_failures_total', { code: codeOf(error) });
      })
      .finally(() => this.#asking.delete(peer));
  }

  async #converse(peer: PopId, first: NonNullable<NextCall>): Promise<void> {
    const { streams, index } = this.#deps;
    let call: NextCall = first;
    for (let calls = 0; call && !this.#stopped && calls < MAX_CALLS; calls += 1) {
      const reply = await streams.call(peer, CATALOGUE_PROTOCOL, call, { deadlineMs: CALL_DEADLINE_MS });
      if (reply.kind !== 'lost') this.#learn(reply.rows);
      call = index.catalogue.peers.answered(peer, call, reply);
    }
  }

  async #tick(): Promise<void> {
    const { index, peers } = this.#deps;
    const { metrics } = this.#context;
    const { replicas, diskBytes } = index.usage();
    metrics.gauge('replicas', replicas);
    metrics.gauge('replica_bytes', diskBytes);
    const connected = peers.connected();
    for (let i = 0; i < Math.min(ASK_PEERS, connected.length); i += 1) {
      const peer = connected[this.#turn++ % connected.length]!;
      this.#ask(peer, index.catalogue.peers.first(peer));
    }
    if (this.#early.size > 0) this.#take(this.#early.take());
    await index.deleteUnused();
  }
}
