import { ElapsedTime } from '../../core/clock-steps.ts';
import { coded, PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import type { GossipVerdict } from '../../core/ports/gossip.ts';
import type { Absence } from './absence.ts';
import { Acknowledgments } from './acknowledgments.ts';
import { EarlyPurges } from './early-purges.ts';
import { Fanout, UnconfirmedNotices } from './fanout.ts';
import type { Ledger } from './ledger.ts';
import { expectReply, MAX_GOSSIPED_NOTICES, type NoticesCall, type NoticesReply } from './messages.ts';
import { type Notice, type UnverifiedNotice, unverifiedOf } from './notice.ts';
import { NoticePeers, type PendingNoticeCall } from './peers.ts';
import { answerCompare, answerFetch, Reconciliation } from './reconciliation.ts';
import type { NoticeRequest, NoticesEffect, NoticesInput, NoticesOptions } from './steps.ts';
import { type Accepted, NoticeValidator } from './validator.ts';
import { PendingWrites } from './writes.ts';

// Notices are signed messages that every PoP must get: purges, drains and TXT records. They cannot wait for an epoch or
// a quorum, and gossip alone loses messages. Pushes and gossip make them fast, and reconciliation makes them certain.
//
// A issues a purge while C is down. A pushes it to B, which acknowledges it, and the caller learns that C is missing.
// When C returns, it compares its ledger with that of A or B, and fetches the purge.
//
// - A notice of this PoP is written to disk, then applied, then pushed to every connected peer. It is also gossiped,
//   unless these peers are the whole cluster and acknowledge it soon.
// - A notice of another PoP is applied immediately, written with fsync, and only then acknowledged.
// - Ledgers are compared when two PoPs connect, after any failure, and with some peers every ten seconds.
// - PoPs with the same notices are in the same state, whatever the order of arrival.

/** Interval of `tick`, real ms. */
export const NOTICES_TICK_MS = 1_000;
/** Default of `NoticeRequest.waitMs`. */
export const WAIT_MS = 5_000;
/** Maximum number of requests that wait for acknowledgments. */
const MAX_WAITING = 4_096;
/** Token of a request for which no caller waits. */
const NO_CALLER = -1;

/** Sends notices to all PoPs, as a pure state machine. */
export class Notices {
  readonly #ledger: Ledger;
  readonly #absence: Absence;
  readonly #roster: NoticesOptions['roster'];
  readonly #peers = new NoticePeers();
  readonly #calls = new Map<number, PendingNoticeCall>();
  readonly #validator: NoticeValidator;
  readonly #writes: PendingWrites;
  readonly #acknowledgments: Acknowledgments;
  readonly #fanout: Fanout;
  readonly #unconfirmed = new UnconfirmedNotices();
  readonly #early = new EarlyPurges();
  #effects: NoticesEffect[] = [];
  #now = 0;
  readonly #timers = new ElapsedTime();
  #token = 0;
  #reconciled: boolean;
  /**
   * Whether this is a standalone PoP. False as soon as a peer connects: from then on, a PoP without peers is
   * partitioned.
   */
  #standalone: boolean;

  constructor(options: NoticesOptions) {
    const { ledger, roster, standalone, unwritten } = options;
    this.#ledger = ledger;
    this.#absence = options.absence;
    this.#roster = roster;
    this.#validator = new NoticeValidator(options);
    this.#writes = new PendingWrites(unwritten);
    this.#acknowledgments = new Acknowledgments(roster);
    this.#fanout = new Fanout(ledger.self, roster);
    this.#standalone = standalone;
    this.#reconciled = standalone;
  }

  /** Peers that have the same notices as this PoP, as far as it knows. */
  inSync(): PopId[] {
    return this.#peers.inSync();
  }

  /** Number of requests for notices of one kind that wait for acknowledgments. */
  waiting(kind: string): number {
    return this.#acknowledgments.countOf(kind);
  }

  /** Whether this PoP has received all notices of some peer since it started or was last without peers. */
  get reconciled(): boolean {
    return this.#reconciled;
  }

  /** `now` is real time, Unix ms. */
  step(input: NoticesInput, now: number): NoticesEffect[] {
    this.#now = now;
    this.#timers.advance(now);
    switch (input.type) {
      case 'issue':
        this.#issue(input.token, input.request);
        break;
      case 'request':
        this.#request(input.token, input.from, input.call);
        break;
      case 'answered':
        this.#answered(input);
        break;
      case 'batched':
        for (const purge of input.unknown) {
          if (purge.issuer !== this.#ledger.self) continue;
          this.#ledger.restoreOwnSeq(purge.seq);
          this.#early.returned(purge);
        }
        this.#expire();
        break;
      case 'failed':
        this.#failed(input.token);
        break;
      case 'persisted':
        this.#writes.persisted(input.token);
        break;
      case 'not-persisted':
        this.#writes.notPersisted(input.token, input.code);
        break;
      case 'peer':
        this.#peer(input.peer, input.up);
        break;
      case 'alone':
        this.#standalone = this.#peers.size === 0;
        this.#absence.isMadeUp ||= this.#standalone;
        if (this.#standalone) this.#setReconciled(true);
        break;
      case 'tick':
        this.#tick();
        break;
    }
    this.#settle();
    this.#reconcileNext();
    return this.#takeEffects();
  }

  /** Handles a gossip message, which may contain only notices of its author. */
  gossiped(
    author: PopId,
    unverified: readonly UnverifiedNotice[],
    now: number,
  ): { verdict: GossipVerdict; effects: NoticesEffect[] } {
    this.#now = now;
    this.#timers.advance(now);
    try {
      const notices = unverified.map((one) => this.#validator.open(one));
      if (notices.some(({ issuer }) => issuer !== author)) throw new PresageError('WIRE_ORIGIN');
      const { fresh } = this.#accept(notices, author);
      const relayed = fresh.length > 0 ? this.#fanout.relayed(author) : [];
      const connected = relayed.filter((peer) => this.#peers.has(peer));
      if (connected.length > 0) this.#push(connected, fresh);
      return { verdict: { verdict: 'accept' }, effects: this.#takeEffects() };
    } catch (error) {
      const { code } = coded(error, 'WIRE_SCHEMA');
      return { verdict: { verdict: 'reject', code }, effects: this.#takeEffects() };
    }
  }

  #takeEffects(): NoticesEffect[] {
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  #refuse(token: number, error: PresageError): void {
    this.#effects.push({ type: 'refused', token, error });
  }

  #fault(error: unknown, from: PopId, notice?: Notice): PresageError {
    const fault = coded(error, 'WIRE_SCHEMA');
    this.#effects.push({ type: 'fault', code: fault.code, from, ...(notice && { notice }) });
    return fault;
  }

  #persist(puts: readonly Notice[], removes: readonly Notice[]): void {
    const token = ++this.#token;
    const removed = new Set(removes.map(({ id }) => id));
    const kept = puts.filter(({ id }) => !removed.has(id));
    this.#writes.started(token, kept);
    this.#effects.push({ type: 'persist', token, puts: kept, removes });
  }

  #issue(token: number, request: NoticeRequest): void {
    const since = this.#timers.now;
    let notices: Notice[];
    let first: Notice;
    try {
      if (this.#acknowledgments.size >= MAX_WAITING)
        throw new PresageError('MAILBOX_FULL', 'too many requests wait for acknowledgments');
      notices = this.#ledger.prepare(request.kind, request.bodies, this.#now);
      if (!notices[0]) throw new PresageError('INTERNAL', 'a request without notices');
      first = notices[0];
    } catch (error) {
      this.#refuse(token, coded(error));
      return;
    }
    this.#early.add(first, request);
    this.#persist(notices, []);
    this.#writes.whenWritten(
      notices,
      () => {
        this.#issued(notices, request.wait);
        const waitMs = request.wait ? (request.waitMs ?? WAIT_MS) : 0;
        this.#acknowledgments.add(token, notices, since, this.#timers.now + waitMs);
      },
      (code) => {
        this.#writes.forget(notices);
        this.#early.delete(first.id);
        this.#refuse(token, new PresageError(code));
      },
    );
  }

  /** Applies notices of this PoP that are on disk now, then sends them. */
  #issued(notices: readonly Notice[], mustReachAll: boolean): void {
    const replaced = notices.flatMap((notice) => this.#ledger.apply(notice) ?? []);
    for (const { id } of replaced) if (!this.#acknowledgments.has(id)) this.#early.delete(id);
    this.#effects.push({ type: 'applied', notices });
    const connected = this.#peers.ids();
    const reachesAll = this.#fanout.isAll(connected) && !this.#unconfirmed.isFull;
    if (reachesAll) this.#unconfirmed.pushed(notices, connected, this.#timers.now);
    else this.#publish([notices]);
    if (replaced.length > 0) this.#persist([], replaced);
    this.#push(this.#fanout.ofOwn(connected, mustReachAll), notices);
  }

  #publish(messages: readonly (readonly Notice[])[]): void {
    for (const notices of messages)
      for (let at = 0; at < notices.length; at += MAX_GOSSIPED_NOTICES) {
        const part = notices.slice(at, at + MAX_GOSSIPED_NOTICES);
        this.#effects.push({ type: 'publish', notices: part.map(unverifiedOf) });
      }
  }

  #push(peers: Iterable<PopId>, notices: readonly Notice[]): void {
    const ids = notices.map(({ id }) => id);
    const call: NoticesCall = { type: 'push', notices: notices.map(unverifiedOf) };
    for (const peer of peers) this.#call({ type: 'push', peer, ids }, call);
  }

  #call(pending: PendingNoticeCall, call: NoticesCall): void {
    const token = ++this.#token;
    this.#calls.set(token, pending);
    this.#effects.push({ type: 'call', peer: pending.peer, token, call });
  }

  /** Applies notices of other PoPs and writes them. */
  #accept(notices: readonly Notice[], from: PopId): Accepted {
    const accepted = this.#validator.accept(notices, this.#now, (error, notice) =>
      this.#fault(error, from, notice),
    );
    for (const notice of accepted.fresh)
      if (notice.issuer === this.#ledger.self) this.#early.returned(notice);
    if (accepted.fresh.length > 0) {
      this.#effects.push({ type: 'applied', notices: accepted.fresh });
      this.#persist(accepted.fresh, accepted.replaced);
    }
    return accepted;
  }

  /** Opens notices one by one, so that an invalid one does not keep out the others. */
  #open(unverified: readonly UnverifiedNotice[], from: PopId): Notice[] {
    return unverified.flatMap((one) => {
      try {
        return [this.#validator.open(one)];
      } catch (error) {
        this.#fault(error, from);
        return [];
      }
    });
  }

  #request(token: number, from: PopId, call: NoticesCall): void {
    if (call.type === 'push') {
      this.#pushed(token, from, call.notices);
      return;
    }
    const reply =
      call.type === 'compare'
        ? answerCompare(this.#ledger, call, (id) => this.#writes.isVolatile(id), this.#absence.isMadeUp)
        : answerFetch(this.#ledger, call);
    this.#effects.push({ type: 'reply', token, reply });
  }

  #pushed(token: number, from: PopId, unverified: readonly UnverifiedNotice[]): void {
    const { fresh, known } = this.#accept(this.#open(unverified, from), from);
    const isNews = (one: Notice) => one.issuer !== from && !this.#fanout.isInTransit(one, this.#now);
    if (fresh.some(isNews)) this.#peers.markOthersOutOfSync(from, this.#timers.now);
    const reply: NoticesReply = { type: 'push', acknowledged: known };
    // Wait for the disk even if no notice is new: a known one, or the one that replaced it, may not be written yet.
    this.#writes.whenDurable(
      () => this.#effects.push({ type: 'reply', token, reply }),
      (code) => this.#refuse(token, new PresageError(code)),
    );
  }

  #answered({ token, reply, batches }: Extract<NoticesInput, { type: 'answered' }>): void {
    const call = this.#calls.get(token);
    if (!call) return;
    if (batches && call.type === 'reconcile') call.reconciliation.batches = batches;
    try {
      if (call.type === 'push') this.#acknowledged(call, expectReply(reply, 'push').acknowledged);
      else this.#advance(call.peer, call.reconciliation, reply);
      this.#calls.delete(token);
    } catch (error) {
      this.#fault(error, call.peer);
      this.#failed(token);
    }
  }

  #acknowledged({ peer, ids }: { peer: PopId; ids: readonly string[] }, accepted: readonly string[]): void {
    this.#acknowledgments.acknowledge(peer, accepted, this.#timers.now);
    this.#ledger.receipts.acknowledge(peer, accepted, this.#now);
    const refused = ids.filter((id) => !accepted.includes(id));
    if (refused.length === 0) {
      this.#unconfirmed.confirmed(peer, ids);
      return;
    }
    this.#acknowledgments.refuse(peer, refused);
    this.#peers.markOutOfSyncLater(peer, this.#timers.now);
  }

  #advance(peer: PopId, reconciliation: Reconciliation, reply: NoticesReply): void {
    const { fetched, acknowledged } = reconciliation.answered(reply);
    const { fresh } = this.#accept(this.#open(fetched, peer), peer);
    if (fresh.length > 0) this.#peers.markOthersOutOfSync(peer, this.#timers.now);
    this.#acknowledgments.acknowledge(peer, acknowledged, this.#timers.now);
    const next = reconciliation.next();
    if (next) {
      this.#call({ type: 'reconcile', peer, reconciliation }, next);
      return;
    }
    const { deliveredSeq } = reconciliation;
    if (deliveredSeq !== undefined) this.#ledger.receipts.reconciled.set(peer, deliveredSeq);
    if (!this.#peers.ended(peer, reconciliation, this.#timers.now) || !reconciliation.complete) return;
    this.#writes.whenDurable(
      () => {
        this.#renumber();
        const others = this.#roster().filter((pop) => pop !== this.#ledger.self);
        this.#absence.reconciled(peer, reconciliation.isPeerSure, others);
        if (this.#peers.has(peer)) this.#setReconciled(true);
      },
      () => this.#peers.markOutOfSyncLater(peer, this.#timers.now),
    );
  }

  /** Issues the purges again whose numbers the first reconciliation has shown to be too low. */
  #renumber(): void {
    for (const [id, request] of this.#early.takeOutnumbered()) {
      const waiter = this.#acknowledgments.take(id);
      const waitMs = waiter ? Math.max(0, waiter.until - this.#timers.now) : 0;
      this.#issue(waiter?.token ?? NO_CALLER, { ...request, waitMs });
    }
  }

  #failed(token: number): void {
    const call = this.#calls.get(token);
    this.#calls.delete(token);
    if (!call) return;
    this.#peers.failed(call, this.#timers.now);
    if (call.type === 'push') this.#publish(this.#unconfirmed.takeLost(call.peer));
  }

  #peer(id: PopId, up: boolean): void {
    if (up) {
      if (this.#peers.add(id, this.#timers.now)) this.#standalone = false;
      return;
    }
    this.#peers.remove(id);
    this.#publish(this.#unconfirmed.takeLost(id));
    for (const [token, call] of this.#calls) if (call.peer === id) this.#calls.delete(token);
    if (this.#peers.size === 0 && !this.#standalone) this.#setReconciled(false);
  }

  #expire(): void {
    const expired = this.#ledger.expire(this.#now);
    for (const { id } of expired) if (!this.#acknowledgments.has(id)) this.#early.delete(id);
    if (expired.length > 0) this.#persist([], expired);
  }

  #tick(): void {
    const unwritten = this.#writes.takeUnwritten();
    if (unwritten.length > 0) this.#persist(unwritten, []);
    this.#expire();
    this.#publish(this.#unconfirmed.takeOverdue(this.#timers.now));
    this.#peers.markNextRound(this.#timers.now);
    const pending = new Set<string>();
    for (const call of this.#calls.values())
      if (call.type === 'push') for (const id of call.ids) pending.add(`${call.peer} ${id}`);
    for (const { peer, notices } of [...this.#acknowledgments.outstanding(this.#peers.ids())])
      if (!notices.some(({ id }) => pending.has(`${peer} ${id}`))) this.#push([peer], notices);
  }

  #reconcileNext(): void {
    const due = this.#peers.startDue(this.#timers.now, () => new Reconciliation(this.#ledger));
    for (const { pop, reconciliation } of due) {
      const call = reconciliation.next();
      if (call) this.#call({ type: 'reconcile', peer: pop, reconciliation }, call);
    }
  }

  #settle(): void {
    if (this.#acknowledgments.size === 0) return;
    const reachable = new Set(this.#peers.ids());
    for (const call of this.#calls.values()) if (call.type === 'push') reachable.add(call.peer);
    const isUnverified = (id: string) => this.#early.has(id);
    for (const { token, result } of this.#acknowledgments.settle(
      [...reachable],
      this.#timers.now,
      isUnverified,
    ))
      this.#effects.push({ type: 'settled', token, result });
  }

  #setReconciled(reconciled: boolean): void {
    if (this.#reconciled === reconciled) return;
    this.#reconciled = reconciled;
    this.#effects.push({ type: 'reconciled', reconciled });
  }
}
