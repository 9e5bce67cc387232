import { codeOf, PresageError } from '../../protocol/errors.ts';
import type { PopId } from '../../protocol/ids.ts';
import type { PurgeNotice } from '../../protocol/invalidation/purge.ts';
import type { PurgeSet } from '../../protocol/invalidation/purge-set.ts';
import type { Acknowledged } from '../../protocol/notices/acknowledgments.ts';
import {
  NOTICES_PROTOCOL,
  NOTICES_TOPIC,
  type NoticesCall,
  type NoticesReply,
} from '../../protocol/notices/messages.ts';
import { isOfKind, type Notice, type Verify } from '../../protocol/notices/notice.ts';
import { NOTICES_TICK_MS, Notices } from '../../protocol/notices/notices.ts';
import type { NoticeRequest, NoticesEffect, NoticesInput } from '../../protocol/notices/steps.ts';
import type { Gossip } from '../../protocol/ports/gossip.ts';
import type { Peers } from '../../protocol/ports/peers.ts';
import type { Streams } from '../../protocol/ports/streams.ts';
import type { TextRecords } from '../../protocol/routing/text-record.ts';
import type { ActorContext, Behavior, CreateBehavior, Reply } from '../kernel/actor.ts';
import { publish, subscribe } from '../kernel/gossip.ts';
import { MachineShell, type Performers } from '../kernel/machine.ts';
import type { NoticeStore } from './notice-store.ts';

/** Deadline of a call to a peer, ms: an fsync on a busy disk and a wide-area round trip. */
const CALL_DEADLINE_MS = 5_000;

export type NoticesMessage =
  /** Answered when the notices are on disk and, with `wait`, every connected peer has answered or the wait is over. */
  | { readonly type: 'issue'; readonly request: NoticeRequest; readonly reply: Reply<Acknowledged> }
  | { readonly type: 'status'; readonly reply: Reply<NoticesStatus> };

/** Public messages, and the private ones that only the actor itself can send. */
type Message = NoticesMessage | Extract<NoticesInput, { type: 'tick' | 'peer' }>;

export interface NoticesStatus {
  /** Number of this PoP's purges that wait for acknowledgments. */
  readonly unacknowledged: number;
  /** Connected peers that have the same notices as this PoP, as far as it knows. */
  readonly inSync: readonly PopId[];
}

export interface NoticesDeps {
  readonly store: NoticeStore;
  readonly purges: PurgeSet;
  readonly texts: TextRecords;
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly verify: Verify;
  /** Whether no peer is configured. */
  readonly alone: boolean;
  /** Whether a PoP has a valid certificate now. */
  certified(pop: PopId): boolean;
  /** PoPs that the cluster knows, connected or not. */
  roster(): readonly PopId[];
  /** Called with purges that have just taken effect, including those of this PoP. */
  purged(purges: readonly PurgeNotice[]): void;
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
  readonly #issues = new Map<number, Reply<Acknowledged>>();
  readonly #requests = new Map<number, PromiseWithResolvers<NoticesReply>>();
  readonly #unwatch: () => void;
  readonly #shell: MachineShell<NoticesInput, NoticesEffect>;
  #token = 0;

  constructor(deps: NoticesDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    const { store, gossip, streams, peers, verify, alone } = deps;
    this.#machine = new Notices({
      ledger: store.ledger,
      verify,
      standalone: alone,
      damaged: store.damaged,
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
    streams.handle(NOTICES_PROTOCOL, (from, call) => context.serve(() => this.#requested(from, call)));
    this.#unwatch = peers.watch((peer, up) => context.send({ type: 'peer', peer, up }));
    for (const peer of peers.connected()) this.#shell.step({ type: 'peer', peer, up: true });
    context.every(NOTICES_TICK_MS, { type: 'tick' });
  }

  receive(message: Message): void {
    switch (message.type) {
      case 'issue': {
        const token = ++this.#token;
        this.#issues.set(token, message.reply);
        this.#shell.step({ type: 'issue', token, request: message.request });
        return;
      }
      case 'tick':
        this.#shell.step({ type: 'tick' });
        this.#context.metrics.gauge('purges', this.#deps.purges.size);
        this.#context.metrics.gauge('text_records', this.#deps.texts.size);
        return;
      case 'status':
        message.reply.ok({
          unacknowledged: this.#machine.waiting('purge'),
          inSync: this.#machine.inSync(),
        });
        return;
      case 'peer':
        this.#shell.step(message);
    }
  }

  stop(): Promise<void> {
    return this.#shell.settled('persist');
  }

  release(): void {
    this.#unwatch();
    for (const { reject } of this.#requests.values()) reject(new PresageError('ACTOR_STOPPED'));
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
      reply: ({ token, reply }) => takeFrom(this.#requests, token)?.resolve(reply),
      settled: ({ token, result }) => takeFrom(this.#issues, token)?.ok(result),
      refused: ({ token, error }) => {
        // Requests of peers and of operators share one sequence of tokens.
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
    // The number of a notice is the time of its issuer.
    for (const { seq: issuedAt } of applied)
      metrics.observe('purge_latency_seconds', Math.max(0, now - issuedAt) / 1000);
    purged(applied);
  }

  #fault({ code, from, notice }: Extract<NoticesEffect, { type: 'fault' }>): void {
    const { metrics, log } = this.#context;
    if (notice && isOfKind(notice, this.#deps.texts)) {
      metrics.count('text_records_refused_total', { code });
      log.debug('a short-lived record was refused', { peer: from, code });
      return;
    }
    metrics.count('errors_total', { code });
    log.warn('a notice was not accepted', { peer: from, code });
  }

  #call(token: number, peer: PopId, call: NoticesCall): Promise<NoticesInput> {
    return this.#deps.streams.call(peer, NOTICES_PROTOCOL, call, { deadlineMs: CALL_DEADLINE_MS }).then(
      (reply) => ({ type: 'answered', token, reply }),
      (error: unknown) => {
        this.#context.metrics.count('purge_call_failures_total', { code: codeOf(error) });
        return { type: 'failed', token };
      },
    );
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
