import { codeOf, PresageError } from '../../protocol/core/errors.ts';
import type { PopId, SiteId } from '../../protocol/core/ids.ts';
import type { Gossip } from '../../protocol/core/ports/gossip.ts';
import { declareLimit, type Limit } from '../../protocol/core/ports/metrics.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import { PURGE_RATES } from '../../protocol/purge/invalidation/budget.ts';
import type { IssuedPurge } from '../../protocol/purge/invalidation/purge.ts';
import type { Acknowledged } from '../../protocol/purge/notices/acknowledgments.ts';
import {
  expectReply,
  NOTICES_PROTOCOL,
  NOTICES_TOPIC,
  type NoticesCall,
  type NoticesReply,
} from '../../protocol/purge/notices/messages.ts';
import { isOfKind, type Notice, type UnverifiedNotice } from '../../protocol/purge/notices/notice.ts';
import { NOTICES_TICK_MS, Notices } from '../../protocol/purge/notices/notices.ts';
import { LedgerRepair } from '../../protocol/purge/notices/repair.ts';
import type { NoticeRequest, NoticesEffect, NoticesInput } from '../../protocol/purge/notices/steps.ts';
import type { TextRecords } from '../../protocol/routing/text-record.ts';
import type { ActorContext, ActorReply, Behavior, CreateBehavior } from '../kernel/actor.ts';
import { publish, subscribe } from '../kernel/gossip.ts';
import { MachineShell, type Performers } from '../kernel/machine.ts';
import { BatchExchange, type BatchExchangeDeps } from './batch-exchange.ts';
import { PurgeLurker, type PurgeLurkerDeps } from './purge-lurker.ts';

/** Deadline of a call to a peer, ms: an fsync on a busy disk and a wide-area round trip. */
const CALL_DEADLINE_MS = 5_000;
/** Maximum number of notices that are verified in one turn of the event loop, about 4 ms. */
const NOTICES_PER_TURN = 24;
/** Ticks without any peer after which a PoP that has just started stops waiting for one. It may be the only survivor. */
const LONELY_TICKS = 10;

export type NoticesMessage =
  /** Answered when the notices are on disk and, with `wait`, every connected peer has answered or the wait is over. */
  | { readonly type: 'issue'; readonly request: NoticeRequest; readonly reply: ActorReply<Acknowledged> }
  | Extract<NoticesInput, { type: 'alone' }>
  | { readonly type: 'status'; readonly reply: ActorReply<NoticesStatus> };

/** Public messages, and the private ones that only the actor itself can send. */
type Message = NoticesMessage | Extract<NoticesInput, { type: 'tick' | 'peer' | 'batched' }>;

export interface NoticesStatus {
  /** Number of this PoP's purges that wait for acknowledgments. */
  readonly unacknowledged: number;
  /** Connected peers that have the same notices as this PoP, as far as it knows. */
  readonly inSync: readonly PopId[];
}

export interface NoticesDeps extends BatchExchangeDeps, PurgeLurkerDeps {
  readonly texts: TextRecords;
  readonly gossip: Gossip;
  /** Whether no peer is configured. */
  readonly alone: boolean;
  /** PoPs that the cluster knows, connected or not. */
  roster(): readonly PopId[];
  /** The sites of the charter. */
  sites(): readonly SiteId[];
  /** Called with purges that have just taken effect, including those of this PoP. */
  purged(purges: readonly IssuedPurge[]): void;
}

/** Runs the state machine `Notices`: issues, spreads, stores and reconciles notices. */
export const createNotices =
  (deps: NoticesDeps): CreateBehavior<Message> =>
  (context) =>
    new NoticesActor(deps, context);

class NoticesActor implements Behavior<Message> {
  readonly #deps: NoticesDeps;
  readonly #context: ActorContext<Message>;
  readonly #machine: Notices;
  readonly #issues = new Map<number, ActorReply<Acknowledged>>();
  readonly #requests = new Map<number, PromiseWithResolvers<NoticesReply>>();
  readonly #unwatch: () => void;
  readonly #shell: MachineShell<NoticesInput, NoticesEffect>;
  readonly #purgeBudget: Limit;
  readonly #repair: LedgerRepair;
  readonly #batches: BatchExchange;
  readonly #lurker: PurgeLurker;
  #isPurgingAll = false;
  #lonelyTicks = 0;
  /** Resolves in the last turn of the event loop that a delivery has reserved. */
  #lastTurn = Promise.resolve();
  #token = 0;

  constructor(deps: NoticesDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    const { store, gossip, streams, peers, verify, alone } = deps;
    this.#purgeBudget = declareLimit(context.metrics, 'purge.budget', {
      max: PURGE_RATES.all.burst,
      used: () => deps.purges.budgetUse(context.clock.now()),
    });
    this.#repair = new LedgerRepair(alone);
    this.#batches = new BatchExchange(deps, context);
    this.#lurker = new PurgeLurker(deps, context);
    deps.archive.onBatch = (unknown) => {
      context.send({ type: 'batched', unknown });
      if (unknown.length === 0) return;
      context.metrics.count('purges_applied_total', {}, unknown.length);
      deps.purged(unknown);
    };
    this.#machine = new Notices({
      ledger: store.ledger,
      verify,
      standalone: alone,
      absence: store.absence,
      unwritten: store.unwritten(),
      certified: (pop) => deps.certified(pop),
      roster: () => deps.roster(),
    });
    store.reconciled = this.#machine.reconciled;
    context.metrics.gauge('purges_reconciled', store.reconciled ? 1 : 0);
    this.#shell = new MachineShell(context, {
      step: (input) => this.#machine.step(input, context.clock.now()),
      perform: this.#performers(),
    });
    subscribe(context, gossip, NOTICES_TOPIC, (author, notices) => {
      const { verdict, effects } = this.#machine.gossiped(author, notices, context.clock.now());
      this.#shell.perform(effects);
      return verdict;
    });
    streams.handle(NOTICES_PROTOCOL, (from, call) => {
      if (call.type !== 'push') return context.serve(() => this.#requested(from, call));
      const notices = deps.purges.isUpToDate(from)
        ? call.notices
        : this.#withoutForgotten(from, call.notices);
      return notices.length > NOTICES_PER_TURN
        ? this.#deliverInTurns(from, notices)
        : context.serve(() => this.#requested(from, { type: 'push', notices }));
    });
    this.#unwatch = peers.watch((peer, up) => context.send({ type: 'peer', peer, up }));
    for (const peer of peers.connected()) this.#shell.step({ type: 'peer', peer, up: true });
    context.every(NOTICES_TICK_MS, { type: 'tick' });
  }

  receive(message: Message): void {
    switch (message.type) {
      case 'issue':
        this.#issue(message.request, message.reply);
        return;
      case 'tick':
        this.#shell.step({ type: 'tick' });
        this.#recover();
        void this.#batches.issue();
        void this.#lurker.tick();
        if (this.#deps.peers.connected().length === 0 && ++this.#lonelyTicks >= LONELY_TICKS)
          this.#deps.store.caughtUp = true;
        this.#context.metrics.gauge('purges', this.#deps.purges.size);
        this.#context.metrics.gauge('text_records', this.#deps.texts.size);
        return;
      case 'status':
        message.reply.ok({
          unacknowledged: this.#machine.waiting('purge'),
          inSync: this.#machine.inSync(),
        });
        return;
      case 'alone':
      case 'batched':
      case 'peer':
        this.#shell.step(message);
    }
  }

  stop(): Promise<void> {
    return this.#shell.settled('persist');
  }

  release(): void {
    this.#unwatch();
    this.#batches.close();
    this.#lurker.close();
    for (const { reject } of this.#requests.values()) reject(new PresageError('ACTOR_STOPPED'));
  }

  #issue(request: NoticeRequest, reply: ActorReply<Acknowledged>): void {
    const token = ++this.#token;
    const { texts } = this.#deps;
    this.#issues.set(token, {
      ok: (result) => {
        const served = request.kind === texts.name && texts.whenServed();
        if (served) void served.then(() => reply.ok(result));
        else reply.ok(result);
      },
      fail: (error) => reply.fail(error),
    });
    this.#shell.step({ type: 'issue', token, request });
  }

  /** Takes the next step after a failed write or a loss of notices. */
  #recover(): void {
    const { store, archive, roster } = this.#deps;
    store.relieveDisk();
    if (store.writeFailure) store.probe();
    else if (store.damaged && !this.#isPurgingAll && store.unwritten().length === 0) {
      const step = this.#repair.tick({
        roster: roster(),
        inSync: this.#machine.inSync(),
        hasOwnPurges: store.hasOwnPurges && !archive.isDamaged,
      });
      if (step === 'restored') store.repaired('peers');
      else if (step === 'purge-all') this.#purgeAll();
    }
  }

  /** Replaces purges that no peer could restore by a soft purge of every site. */
  #purgeAll(): void {
    const { store, purges, sites } = this.#deps;
    const issued = sites().map((site) => {
      const bodies = purges.purgesFor(site, { kind: 'prefix', prefix: '' }, true);
      return new Promise((ok, fail) => this.#issue({ kind: purges.name, bodies, wait: false }, { ok, fail }));
    });
    if (issued.length === 0) return;
    this.#isPurgingAll = true;
    this.#context.pipe(Promise.allSettled(issued), (results) => {
      this.#isPurgingAll = false;
      if (results.some(({ status }) => status === 'rejected')) return;
      store.repaired('a soft purge of all sites');
      this.#deps.archive.repaired();
    });
  }

  /** Handles many notices as several small pushes, so that clients are served in between. */
  async #deliverInTurns(from: PopId, notices: readonly UnverifiedNotice[]): Promise<NoticesReply> {
    const { clock } = this.#context;
    const pushes: Promise<NoticesReply>[] = [];
    for (let at = 0; at < notices.length; at += NOTICES_PER_TURN) {
      const call: NoticesCall = { type: 'push', notices: notices.slice(at, at + NOTICES_PER_TURN) };
      this.#lastTurn = this.#lastTurn.then(() => sleep(clock, 0));
      pushes.push(this.#lastTurn.then(() => this.#context.serve(() => this.#requested(from, call))));
    }
    const replies = await Promise.all(pushes);
    return {
      type: 'push',
      acknowledged: replies.flatMap((reply) => expectReply(reply, 'push').acknowledged),
    };
  }

  #requested(from: PopId, call: NoticesCall): Promise<NoticesReply> {
    const answer = Promise.withResolvers<NoticesReply>();
    const token = ++this.#token;
    this.#requests.set(token, answer);
    this.#shell.step({ type: 'request', token, from, call });
    return answer.promise;
  }

  #performers(): Performers<NoticesInput, NoticesEffect> {
    const { store, gossip } = this.#deps;
    const { metrics, log } = this.#context;
    return {
      persist: ({ token, puts, removes }) => this.#write(token, puts, removes),
      publish: ({ notices }) => void publish(this.#context, gossip, NOTICES_TOPIC, notices),
      call: ({ token, peer, call }) => this.#call(token, peer, call),
      reply: ({ token, reply }) => {
        // A TXT record is acknowledged only when the DNS threads have it. Purges do not wait for them.
        const served = reply.type === 'push' ? this.#deps.texts.whenServed(reply.acknowledged) : undefined;
        takeFrom(this.#requests, token)?.resolve(served?.then(() => reply) ?? reply);
      },
      settled: ({ token, result }) => takeFrom(this.#issues, token)?.ok(result),
      refused: ({ token, error }) => {
        if (error.code === 'PURGE_LIMITED') this.#purgeBudget.reject();
        // Try both maps. Requests of peers and of operators share one sequence of tokens, so at most one has it.
        takeFrom(this.#requests, token)?.reject(error);
        takeFrom(this.#issues, token)?.fail(error);
      },
      applied: ({ notices }) => this.#applied(notices),
      reconciled: ({ reconciled }) => {
        store.reconciled = reconciled;
        store.caughtUp ||= reconciled;
        metrics.gauge('purges_reconciled', reconciled ? 1 : 0);
        log.info(reconciled ? 'purges are reconciled' : 'partitioned from all peers');
      },
      fault: (fault) => this.#fault(fault),
    };
  }

  #applied(notices: readonly Notice[]): void {
    const { purges, texts, store, purged } = this.#deps;
    const { metrics } = this.#context;
    const applied = notices.filter((one) => isOfKind(one, purges));
    const set = notices.filter((one) => isOfKind(one, texts) && one.issuer === store.ledger.self);
    if (set.length > 0) metrics.count('text_records_set_total', {}, set.length);
    if (applied.length === 0) return;
    metrics.count('purges_applied_total', {}, applied.length);
    const now = this.#context.clock.now();
    // Measure the latency from `seq`, which follows the clock of the issuer.
    for (const { seq: issuedAt } of applied)
      metrics.observe('purge_latency_seconds', Math.max(0, now - issuedAt) / 1000);
    purged(applied);
    void this.#batches.issue();
  }

  #fault({ code, from, notice }: Extract<NoticesEffect, { type: 'fault' }>): void {
    const { metrics, log } = this.#context;
    if (notice && isOfKind(notice, this.#deps.texts)) {
      metrics.count('text_records_refused_total', { code });
      log.debug('a short-lived record was refused', { peer: from, code });
      return;
    }
    metrics.count('errors_total', { code });
    // Only count purges over the limit, because a line for each would flood the log. `status` names their issuer.
    if (code === 'PURGE_LIMITED') this.#purgeBudget.reject();
    else log.warn('a notice was not accepted', { peer: from, code });
  }

  async #call(token: number, peer: PopId, call: NoticesCall): Promise<NoticesInput> {
    const wasUpToDate = call.type === 'fetch' ? this.#deps.purges.beginPull() : undefined;
    try {
      const reply = await this.#deps.streams.call(peer, NOTICES_PROTOCOL, call, {
        deadlineMs: CALL_DEADLINE_MS,
      });
      if (reply.type === 'push') return { type: 'answered', token, reply };
      // Exchange batches after the reply, or notices that the peer has just moved into a batch would be missed.
      const batches = await this.#batches.exchange(peer);
      if (reply.type === 'compare') return { type: 'answered', token, reply, batches };
      const notices = wasUpToDate?.(peer) ? reply.notices : this.#withoutForgotten(peer, reply.notices);
      if (notices.length <= NOTICES_PER_TURN)
        return { type: 'answered', token, reply: { type: 'fetch', notices }, batches };
      await this.#deliverInTurns(peer, notices);
      return { type: 'answered', token, reply: { type: 'fetch', notices: [] }, batches };
    } catch (error) {
      this.#context.metrics.count('purge_call_failures_total', { code: codeOf(error) });
      return { type: 'failed', token };
    }
  }

  /**
   * A peer that lacks batches still has their purges as notices. Once they are forgotten here, they would pass for new ones,
   * and purge their content again. Those that are in no batch arrive when the peer has caught up.
   */
  #withoutForgotten(peer: PopId, notices: readonly UnverifiedNotice[]): readonly UnverifiedNotice[] {
    const { purges, archive, store } = this.#deps;
    return notices.filter((unverified) => {
      try {
        const notice = store.ledger.read(unverified);
        return (
          notice.kind !== purges.name ||
          notice.issuer === peer ||
          notice.seq > archive.lastSeqOf(notice.issuer)
        );
      } catch {
        // Keep an unreadable notice, so that the state machine reports it.
        return true;
      }
    });
  }

  #write(token: number, puts: readonly Notice[], removes: readonly Notice[]): Promise<NoticesInput> {
    return this.#deps.store.write(puts, removes).then(
      () => ({ type: 'persisted', token }),
      (error: unknown) => {
        const code = codeOf(error, 'STORE_IO');
        this.#context.log.error('notices could not be written', { code, notices: puts.length });
        return { type: 'not-persisted', token, code };
      },
    );
  }
}

/** Removes and returns the value of a key. */
function takeFrom<V>(map: Map<number, V>, key: number): V | undefined {
  const value = map.get(key);
  map.delete(key);
  return value;
}
