import { codeOf, type ErrorCode } from '../../core/errors.ts';
import type { PopId, SiteId } from '../../core/ids.ts';
import { type Rate, TokenBucket } from '../../core/token-bucket.ts';
import type { IssuedPurge } from '../../purge/invalidation/purge.ts';
import type { Catalogue } from './catalogue.ts';
import type { CatalogueChange, Moment } from './change.ts';
import type { HeldReplica } from './held-replica.ts';
import type { NextCall } from './holdings.ts';
import type { CatalogueCall, CatalogueDelta, CatalogueReply, CatalogueRow } from './messages.ts';
import { key16OfVariant, newer } from './versions.ts';

/**
 * Peers cannot notice that the last gossip message was lost, so the log position is repeated. The interval doubles
 * between these limits, ms, as in Trickle (RFC 6206).
 */
const FIRST_REMINDER_MS = 2_000;
const LAST_REMINDER_MS = 64_000;
/** Number of peers that are queried per tick, in case their reminders were lost too. */
const PEERS_PER_TICK = 2;
/** Number of replicas that one step checks after a purge by surrogate key or prefix. */
const SWEEP_REPLICAS = 200;
/**
 * Replicas that sweeps may check. Sweeps only free memory and tell the peers, so a stream of purges must not keep them
 * running. The purges that arrive while this budget is spent share one sweep.
 */
const SWEPT: Rate = { perSecond: 500, burst: 2_000 };
/** Maximum calls in one synchronization with a peer. The 4,096 shards never need more pages. */
const MAX_CALLS = 5_000;
/** Rate at which one peer may make stored replicas outdated. Each costs a request to the origin. */
const OUTDATING: Rate = { perSecond: 10, burst: 1_000 };

/** Whether a site allows a PoP. */
export type IsAllowed = (pop: PopId, site: SiteId) => boolean;

export type ExchangeInput =
  /** These purges have taken effect. */
  | { readonly type: 'purged'; readonly purges: readonly IssuedPurge[] }
  /** The revocations or the charter have changed. */
  | { readonly type: 'trust-changed' }
  | { readonly type: 'sweep' }
  /** Publishes the latest changes of this PoP. */
  | { readonly type: 'announce' }
  | { readonly type: 'remind'; readonly quietMs: number }
  | { readonly type: 'gossip'; readonly author: PopId; readonly delta: CatalogueDelta }
  | { readonly type: 'connected'; readonly peer: PopId }
  | {
      readonly type: 'replied';
      readonly peer: PopId;
      readonly call: CatalogueCall;
      readonly reply: CatalogueReply;
    }
  | { readonly type: 'failed'; readonly peer: PopId; readonly code: ErrorCode }
  | { readonly type: 'tick' };

export type ExchangeEffect =
  | { readonly type: 'commit'; readonly change: CatalogueChange }
  /** Commit the change, then pass in `sweep`. */
  | { readonly type: 'swept'; readonly change: CatalogueChange }
  | { readonly type: 'publish'; readonly delta: CatalogueDelta }
  /** Pass in `remind` after `quietMs`. Replaces the previous timer. */
  | { readonly type: 'timer'; readonly quietMs: number }
  /** Call a peer, then pass in `replied` or `failed`. */
  | { readonly type: 'call'; readonly peer: PopId; readonly call: CatalogueCall }
  | { readonly type: 'fault'; readonly code: ErrorCode }
  /** This many rows were not credible. */
  | { readonly type: 'ignored'; readonly rows: number };

/** Keeps a catalogue up to date with purges and with the catalogues of peers, as a pure state machine. */
export class CatalogueExchange {
  readonly #catalogue: Catalogue;
  readonly #connected: () => readonly PopId[];
  /** Number of calls so far, for each peer with which a synchronization is in progress. */
  readonly #calls = new Map<PopId, number>();
  readonly #isAllowed: IsAllowed;
  readonly #budgets = new Map<PopId, TokenBucket>();
  readonly #effects: ExchangeEffect[] = [];
  #sweep: Iterator<HeldReplica> | undefined;
  /** Whether a purge has arrived since the last sweep began. */
  #needsSweep = false;
  #isSweeping = false;
  readonly #swept = new TokenBucket(SWEPT, 0);
  #nextPeer = 0;

  constructor(catalogue: Catalogue, connected: () => readonly PopId[], isAllowed: IsAllowed) {
    this.#isAllowed = isAllowed;
    this.#catalogue = catalogue;
    this.#connected = connected;
  }

  step(input: ExchangeInput, now: Moment): ExchangeEffect[] {
    const { log, peers } = this.#catalogue;
    switch (input.type) {
      case 'purged':
        this.#effects.push({ type: 'commit', change: this.#catalogue.purged(input.purges) });
        this.#needsSweep ||= input.purges.some(({ body }) => body.target.kind !== 'url');
        if (!this.#isSweeping) this.#continueSweep(now);
        break;
      case 'trust-changed':
        this.#needsSweep = true;
        if (!this.#isSweeping) this.#continueSweep(now);
        break;
      case 'sweep':
        this.#continueSweep(now);
        break;
      case 'announce':
        this.#publish(log.publish(), FIRST_REMINDER_MS);
        break;
      case 'remind':
        this.#publish(log.reminder(), Math.min(2 * input.quietMs, LAST_REMINDER_MS));
        break;
      case 'gossip':
        this.#received(input.author, input.delta.rows, now);
        this.#synchronize(input.author, peers.heard(input.author, input.delta));
        break;
      case 'connected':
        this.#synchronize(input.peer, peers.first(input.peer));
        break;
      case 'replied':
        this.#replied(input.peer, input.call, input.reply, now);
        break;
      case 'failed':
        this.#failed(input.peer, input.code);
        break;
      case 'tick':
        this.#tick(now);
    }
    return this.#effects.splice(0);
  }

  #continueSweep(now: Moment): void {
    if (!this.#sweep && this.#needsSweep && this.#swept.available(now.real) > 0) {
      this.#swept.spend(now.real, this.#catalogue.inventory.size);
      this.#needsSweep = false;
      this.#sweep = this.#catalogue.inventory[Symbol.iterator]();
    }
    this.#isSweeping = this.#sweep !== undefined;
    if (!this.#sweep) return;
    const { change, done } = this.#catalogue.sweep(this.#sweep, SWEEP_REPLICAS);
    if (done) this.#sweep = undefined;
    this.#effects.push({ type: 'swept', change });
  }

  #publish(delta: CatalogueDelta | undefined, quietMs: number): void {
    if (delta) this.#effects.push({ type: 'timer', quietMs }, { type: 'publish', delta });
  }

  #received(author: PopId, rows: readonly CatalogueRow[], now: Moment): void {
    const credible = rows.filter((row) => this.#isCredible(author, row, now));
    if (credible.length < rows.length)
      this.#effects.push({ type: 'ignored', rows: rows.length - credible.length });
    this.#effects.push({ type: 'commit', change: this.#catalogue.learn(credible, now) });
  }

  /** Limits the rows that may outdate a stored replica. If a true one is ignored, the replica still expires in time. */
  #isCredible(author: PopId, { id, version }: CatalogueRow, now: Moment): boolean {
    const { inventory, versions } = this.#catalogue;
    if (!version || !this.#catalogue.has(key16OfVariant(id))) return true;
    const [held, known] = [inventory.find(id), versions.get(id)];
    if (known && newer(known, version) === known) return true;
    if (version.content === (held ?? known)?.content) return true;
    if (held && !this.#isAllowed(author, held.site)) return false;
    const budget = this.#budgets.getOrInsertComputed(author, () => new TokenBucket(OUTDATING, now.real));
    return budget.take(now.real);
  }

  #synchronize(peer: PopId, first: NextCall): void {
    if (first && !this.#calls.has(peer) && this.#connected().includes(peer)) this.#call(peer, first);
  }

  #call(peer: PopId, call: NextCall): void {
    const calls = this.#calls.get(peer) ?? 0;
    if (call && calls < MAX_CALLS) {
      this.#calls.set(peer, calls + 1);
      this.#effects.push({ type: 'call', peer, call });
    } else this.#calls.delete(peer);
  }

  #replied(peer: PopId, call: CatalogueCall, reply: CatalogueReply, now: Moment): void {
    try {
      if (reply.kind !== 'lost') this.#received(peer, reply.rows, now);
      this.#call(peer, this.#catalogue.peers.answered(peer, call, reply));
    } catch (error) {
      this.#failed(peer, codeOf(error));
    }
  }

  #failed(peer: PopId, code: ErrorCode): void {
    this.#calls.delete(peer);
    this.#effects.push({ type: 'fault', code });
  }

  #tick(now: Moment): void {
    const connected = this.#connected();
    for (let i = 0; i < Math.min(PEERS_PER_TICK, connected.length); i += 1) {
      const peer = connected[this.#nextPeer++ % connected.length];
      if (peer) this.#synchronize(peer, this.#catalogue.peers.first(peer));
    }
    if (!this.#isSweeping) this.#continueSweep(now);
  }
}
