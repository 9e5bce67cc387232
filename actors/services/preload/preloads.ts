import { isInFuture } from '../../../protocol/core/clock-steps.ts';
import { coded, PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { IssuedPurge } from '../../../protocol/purge/invalidation/purge.ts';
import {
  type FileReply,
  type FileRequest,
  type Place,
  PRELOAD_FILE_PROTOCOL,
  PRELOAD_PAGE_PROTOCOL,
  PRELOADS_PROTOCOL,
  type PreloadPopReport,
} from '../../../protocol/replication/preload/messages.ts';
import {
  isActive,
  type ListedFile,
  lengthOf,
  nameOf,
  PAGE_FILES,
  PRELOADS_MAX,
  type Preload,
  type PreloadTerms,
  pageCount,
  revise,
  supersedes,
} from '../../../protocol/replication/preload/preload.ts';
import type { Report } from '../../../protocol/replication/preload/progress.ts';
import type { ActorContext, ActorRef, ActorReply, Behavior, CreateBehavior } from '../../kernel/actor.ts';
import { begin, type Steps } from '../../kernel/steps.ts';
import { type CheckMessage, PreloadChecker } from './checker.ts';
import { CALL_MS, PreloadExchange } from './exchange.ts';
import { FileList } from './list.ts';
import type { OwnPreload, PreloadsDeps } from './parts.ts';
import { pageKey } from './tables.ts';

// Preloads. Before a launch, an operator knows which files clients will request, and needs proof that the PoPs store
// them. Proactive replication cannot promise that, because it weighs each file against others.
//
// The operator gives one PoP the list of a game's files with `presage preload`. PoPs exchange the preload and its list
// (`exchange.ts`). Each target PoP goes through the list in pages of `PAGE_FILES` files, fetches what it lacks, and
// protects the files from eviction until the preload ends (`checker.ts`). The command collects their reports.
//
// - The id follows from the files and the region, so repeating a command revises its preload. The newest revision wins.
// - A preload does not depend on its issuer once peers have the list. A PoP that was down learns it on connecting.
// - A cancellation is remembered beyond the end of all revisions, so a PoP that was down cannot bring a preload back.
// - Purges still apply. The pages that they may match are checked again.
//
// Wire and stored formats call a preload a `release`.

/** Longest pause between two sweeps for preloads that have ended, real ms. The clock may jump. */
const SWEEP_MS = 3_600_000;
/** Pause after a sweep that the disk has refused, real ms. */
const RETRY_MS = 60_000;
/** Interval at which preloads are compared with one PoP, real ms. */
const REPAIR_MS = 60_000;

const NO_REPORT: Report = {
  pages: 0,
  held: 0,
  expiring: 0,
  failed: 0,
  bytes: 0,
  proof: undefined,
  examples: [],
};

/** The files of one site in a preload that the operator starts. */
export interface DraftedList {
  readonly terms: PreloadTerms;
  readonly files: readonly ListedFile[];
}

export type PreloadsMessage =
  /** Starts a preload, or changes the one with the same id; answered when it is on disk. */
  | { readonly type: 'start'; readonly lists: readonly DraftedList[]; readonly reply: ActorReply<void> }
  | { readonly type: 'cancel'; readonly id: string; readonly reply: ActorReply<void> }
  | { readonly type: 'list'; readonly reply: ActorReply<Preload[]> }
  /** Sends the preloads with this id to all connected PoPs; answered with their reports, and that of this PoP. */
  | {
      readonly type: 'collect';
      readonly id: string;
      readonly reply: ActorReply<ReadonlyMap<PopId, PreloadPopReport>>;
    }
  /** A peer has sent its preloads, all or those with an id; answered when the news among them is on disk. */
  | {
      readonly type: 'compare';
      readonly from: PopId;
      readonly id: string | undefined;
      readonly preloads: readonly Preload[];
      readonly reply: ActorReply<PreloadPopReport>;
    }
  | { readonly type: 'purged'; readonly purges: readonly IssuedPurge[] }
  /** Rules, trust or the allowed PoPs may have changed. */
  | { readonly type: 'recheck' };

/** Public messages, and the private ones that only the actor itself can send. */
type Message =
  | PreloadsMessage
  | CheckMessage
  | { readonly type: 'learn'; readonly preloads: readonly Preload[]; readonly reply: ActorReply<void> }
  | { readonly type: 'repair' | 'sweep' };

interface Entry {
  readonly preload: Preload;
  readonly list: FileList;
  /** When it has surely lasted its length, monotonic ms. */
  readonly overdueAt: number;
  /** Undefined once the preload has ended. */
  readonly checker: PreloadChecker | undefined;
}

/**
 * Keeps the preloads that this PoP knows. Each PoP that a site allows stores them with their lists, and passes them on.
 * Once the actor has started, the files of the stored preloads are safe from eviction.
 */
export const createPreloads =
  (actor: ActorRef<PreloadsMessage>, deps: PreloadsDeps): CreateBehavior<Message> =>
  async (context) => {
    const preloads = new Preloads(deps, context);
    const { streams } = deps;
    streams.handle(PRELOADS_PROTOCOL, (from, request) =>
      actor.ask(
        (reply) => ({ type: 'compare', from, id: request.id, preloads: request.preloads, reply }),
        CALL_MS,
      ),
    );
    streams.handle(PRELOAD_PAGE_PROTOCOL, (from, place) => context.serve(() => preloads.page(from, place)));
    streams.handle(PRELOAD_FILE_PROTOCOL, (from, place) => context.serve(() => preloads.file(from, place)));
    await preloads.restore();
    deps.started?.(() => preloads.own());
    return preloads;
  };

/** A message that changes a preload holds up the mailbox until that is on disk, so that memory and disk agree. */
class Preloads implements Behavior<Message> {
  readonly #deps: PreloadsDeps;
  readonly #context: ActorContext<Message>;
  readonly #entries = new Map<string, Entry>();
  readonly #exchange: PreloadExchange;
  #cancelSweep: (() => void) | undefined;

  constructor(deps: PreloadsDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    this.#exchange = new PreloadExchange(deps, context, {
      all: () => this.#all(),
      learn: (preloads) =>
        new Promise((ok, fail) => context.send({ type: 'learn', preloads, reply: { ok, fail } })),
    });
    context.every(REPAIR_MS, { type: 'repair' });
  }

  async restore(): Promise<void> {
    for await (const [, preload] of this.#deps.tables.preloads.entries()) await this.#apply(preload);
  }

  receive(message: Message): void | Promise<void> {
    switch (message.type) {
      case 'start':
        return answer(message.reply, this.#start(message.lists));
      case 'cancel':
        return answer(message.reply, this.#cancel(message.id));
      case 'list':
        return message.reply.ok(this.#all());
      case 'collect':
        return void begin(this.#context, this.#collect(message.id, message.reply));
      case 'compare':
        return answer(message.reply, this.#compare(message.from, message.id, message.preloads));
      case 'learn':
        return answer(message.reply, this.#learn(message.preloads));
      case 'purged':
        for (const checker of this.#checkers()) checker.purged(message.purges.map(({ body }) => body.target));
        return;
      case 'recheck':
        for (const checker of this.#checkers()) checker.recheck();
        return;
      case 'check':
        return this.#entries.get(message.name)?.checker?.check();
      case 'repair':
        return this.#exchange.repair();
      case 'sweep':
        return this.#sweep();
    }
  }

  release(): void {
    this.#exchange.release();
    for (const checker of this.#checkers()) checker.stop();
  }

  own(): OwnPreload[] {
    return [...this.#entries.values()].flatMap(({ preload, checker }) =>
      checker?.isTarget ? [{ preload, report: checker.report(), isLoading: checker.isLoading }] : [],
    );
  }

  /** Returns a page of a list to a peer. */
  async page(from: PopId, place: Place): Promise<readonly ListedFile[]> {
    return (await this.#entryFor(from, place)?.list.page(place.index)) ?? [];
  }

  /** Answers a peer that has left a file to this PoP. */
  async file(from: PopId, place: FileRequest): Promise<FileReply> {
    const entry = this.#entryFor(from, place);
    // Let the peer wait until its revision has arrived here. An earlier revision would reply with failures that the
    // operator has just mended.
    if ((entry?.preload.revision ?? 0) < place.revision && this.#deps.audience.allows(place.site, from))
      return { kind: 'pending' };
    return (await entry?.checker?.serve(place.index, place.readsAlong ?? false)) ?? { kind: 'declined' };
  }

  #all(): Preload[] {
    return [...this.#entries.values()].map(({ preload }) => preload);
  }

  #checkers(): PreloadChecker[] {
    return [...this.#entries.values()].flatMap(({ checker }) => checker ?? []);
  }

  async #start(lists: readonly DraftedList[]): Promise<void> {
    const added = lists.filter(({ terms }) => !this.#entries.has(nameOf(terms)));
    if (this.#entries.size + added.length > PRELOADS_MAX)
      throw new PresageError('MAILBOX_FULL', `this PoP knows ${PRELOADS_MAX} preloads already`, {
        remedy: 'Put more files into one list. A preload counts until a day after the end of `--keep`.',
      });
    for (const { terms, files } of lists)
      for (let page = 0; page < pageCount(terms); page += 1)
        await this.#deps.tables.pages.put(
          pageKey(terms, page),
          files.slice(page * PAGE_FILES, (page + 1) * PAGE_FILES),
        );
    await this.#revise(lists.map(({ terms }) => terms));
  }

  #cancel(id: string): Promise<void> {
    const now = this.#context.clock.now();
    const active = this.#all().filter((preload) => preload.id === id && isActive(preload, now));
    return this.#revise(
      active.map((one) => ({ ...one, isCancelled: true, until: now, issuer: this.#deps.self.pop })),
    );
  }

  *#collect(id: string, reply: ActorReply<ReadonlyMap<PopId, PreloadPopReport>>): Steps {
    const reports = yield* this.#exchange.collect(id);
    const own = this.#report((preload) => preload.id === id, true);
    reply.ok(reports.set(this.#deps.self.pop, own));
  }

  async #compare(
    from: PopId,
    id: string | undefined,
    preloads: readonly Preload[],
  ): Promise<PreloadPopReport> {
    await this.#learn(preloads.filter(this.#exchange.sharedWith(from)));
    return this.#report(this.#exchange.sharedWith(from, id), id !== undefined);
  }

  #entryFor(from: PopId, place: Place): Entry | undefined {
    return this.#deps.audience.allows(place.site, from) ? this.#entries.get(nameOf(place)) : undefined;
  }

  #report(includes: (preload: Preload) => boolean, hasExamples: boolean): PreloadPopReport {
    const { kept, bytesPerSecond } = this.#deps;
    const preloads = [...this.#entries.values()]
      .filter(({ preload }) => includes(preload))
      .map(({ preload, checker }) => {
        const report = checker?.report() ?? NO_REPORT;
        return { preload, report: hasExamples ? report : { ...report, examples: [] } };
      });
    const pendingBytes = [...this.#entries.values()]
      .filter(({ preload }) => !includes(preload))
      .reduce((sum, { checker }) => sum + (checker?.pendingBytes ?? 0), 0);
    return {
      room: kept.room,
      pendingBytes,
      bytesPerSecond: Math.floor(bytesPerSecond),
      preloads,
    };
  }

  #revise(changed: readonly PreloadTerms[]): Promise<void> {
    const now = this.#context.clock.now();
    return this.#write(changed.map((terms) => revise(this.#entries.get(nameOf(terms))?.preload, terms, now)));
  }

  async #learn(heard: readonly Preload[]): Promise<void> {
    const { sites, audience } = this.#deps;
    const { clock } = this.#context;
    for (const preload of heard) {
      const site = sites.ofId(preload.site);
      const known = this.#entries.get(nameOf(preload))?.preload;
      if (!site || !audience.allowsSelf(site) || (!known && this.#entries.size >= PRELOADS_MAX)) continue;
      if (supersedes(preload, known, clock.now())) await this.#write([preload]);
    }
  }

  async #write(preloads: readonly Preload[]): Promise<void> {
    const puts = preloads.map((value) => ({ type: 'put' as const, key: nameOf(value), value }));
    await this.#deps.tables.preloads.batch(puts, { sync: true });
    for (const preload of preloads) await this.#apply(preload);
  }

  /** Puts a revision into effect, or ends it if its time has passed. */
  async #apply(preload: Preload): Promise<void> {
    const { tables, kept } = this.#deps;
    const context = this.#context;
    const name = nameOf(preload);
    this.#entries.get(name)?.checker?.stop();
    const list = new FileList(this.#deps, tables, preload);
    const checker = isActive(preload, context.clock.now())
      ? new PreloadChecker({ ...this.#deps, context, others: this.#exchange }, preload, list)
      : undefined;
    this.#entries.set(name, {
      preload,
      list,
      checker,
      overdueAt: context.clock.monotonic() + lengthOf(preload),
    });
    this.#sweepIn(0);
    this.#exchange.repair();
    if (checker) return checker.start();
    kept.clear(name);
    await tables.clear(preload);
  }

  #sweepIn(delayMs: number): void {
    this.#cancelSweep?.();
    this.#cancelSweep = this.#context.schedule(delayMs, { type: 'sweep' });
  }

  /** Ends and forgets preloads. */
  async #sweep(): Promise<void> {
    const { tables } = this.#deps;
    const now = this.#context.clock.now();
    let dueAt = now + SWEEP_MS;
    try {
      for (const [name, { preload, checker, overdueAt }] of this.#entries) {
        const leftMs = Math.ceil(overdueAt - this.#context.clock.monotonic());
        if (checker && leftMs > 0) dueAt = Math.min(dueAt, now + leftMs);
        // Overdue by the monotonic clock, so `until` came from a wrong clock. Revise it to end it for good on all PoPs.
        if (leftMs <= 0 && !preload.isCancelled && isInFuture(preload.until, now))
          await this.#revise([{ ...preload, until: now, issuer: this.#deps.self.pop }]);
        else if (checker && !isActive(preload, now)) await this.#apply(preload);
        if (now >= preload.forgetAt && !checker) {
          await tables.clear(preload);
          await tables.preloads.del(name);
          this.#entries.delete(name);
        } else dueAt = Math.min(dueAt, checker ? preload.until : preload.forgetAt);
      }
    } catch (error) {
      this.#context.log.error('preloads could not be expired', { error });
      dueAt = now + RETRY_MS;
    }
    this.#sweepIn(Math.max(0, dueAt - now));
  }
}

/** Replies with the result of `work`. A full or failing disk is an error of the command, not of the actor. */
const answer = <R>(reply: ActorReply<R>, work: Promise<R>): Promise<void> =>
  work.then(reply.ok, (error: unknown) => reply.fail(coded(error)));
