import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import { atMost } from '../../protocol/core/ports/waiting.ts';
import { TokenBucket } from '../../protocol/core/token-bucket.ts';
import type { Purge } from '../../protocol/purge/invalidation/purge.ts';
import type { SiteScopes } from '../../protocol/purge/invalidation/scopes.ts';
import type { ReportedWrite } from '../../protocol/purge/invalidation/write-log.ts';
import { DUE_MAX, type Write, wholeSite } from '../../protocol/purge/invalidation/writes.ts';
import type { ActorContext, Behavior, CreateBehavior } from '../kernel/actor.ts';
import { begin, type Steps, wait } from '../kernel/steps.ts';
import type { WritePurgerMessage } from './client-writes.ts';
import { WriteReports, type WriteReportsDeps } from './write-reports.ts';

/** Purges for writes. They are a small part of `PURGE_RATES`, so that the operator's purges always have room. */
const URL_RATE = { perSecond: 20, burst: 2_000 };
const PREFIX_RATE = { perSecond: 0.25, burst: 32 };
/** Least time between two purges of the same URL, prefix or site, real ms. */
const URL_PAUSE_MS = 1_000;
const PREFIX_PAUSE_MS = 2_000;
const SITE_PAUSE_MS = 300_000;
/** Waiting writes of a site above which it is purged as a whole. Folders count more, because they wait longer. */
const BACKLOG_MAX = 1_024;
const FOLDER_WEIGHT = 16;
/** Purges that are issued one by one at shutdown, whatever the rate. */
const LAST_PURGES_MAX = 64;
const TICK_MS = 500;
/** Longest wait for a peer to take the reports at shutdown, and for the store to sync, real ms. */
const CLOSE_MS = 1_000;

type Message = WritePurgerMessage | { readonly type: 'tick' };

export interface WritePurgerDeps extends WriteReportsDeps {
  /** Resolves when a purge is on disk and in effect on this PoP. */
  issue(purge: Purge): Promise<unknown>;
}

/**
 * Turns the writes through this PoP into purges. Any client can write, so a purge is issued only for what some PoP
 * stores, and at a limited rate. The others wait in `PurgeSet.writes`, where they already apply to this PoP.
 * Writes without a purge are reported to the peers.
 */
export const createWritePurger =
  (deps: WritePurgerDeps): CreateBehavior<Message> =>
  (context) =>
    new WritePurger(deps, context);

class WritePurger implements Behavior<Message> {
  readonly #deps: WritePurgerDeps;
  readonly #context: ActorContext<Message>;
  readonly #urls: TokenBucket;
  readonly #prefixes: TokenBucket;
  /** When a URL or prefix, and a whole site, may be purged again, monotonic ms. */
  readonly #pausedUntil = new BoundedMap<string, number>(DUE_MAX);
  readonly #sitePausedUntil = new Map<string, number>();
  readonly #reports: WriteReports;
  #isClosed = false;

  constructor(deps: WritePurgerDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    this.#urls = new TokenBucket(URL_RATE, context.clock.monotonic());
    this.#prefixes = new TokenBucket(PREFIX_RATE, context.clock.monotonic());
    this.#reports = new WriteReports(deps, context, (write) => this.#tryReported(write));
    deps.writes.isTickDue = false;
    this.#tickSoon();
  }

  receive(message: Message): void {
    switch (message.type) {
      case 'wake':
        break;
      case 'purge': {
        // Leave the last tokens to the writes that already wait, or new writes could starve them.
        const tokens = this.#deps.writes.isTickDue ? URL_RATE.perSecond : 1;
        const saved = message.due.map((write) => this.#try(write, tokens) ?? this.#deps.queue.keep([write]));
        this.#context.pipe(Promise.all(saved), (areOnDisk) => message.reply.ok(areOnDisk.every(Boolean)));
        break;
      }
      case 'report':
        this.#context.pipe(this.#reports.send(), () => message.reply.ok());
        break;
      case 'close':
        this.#context.pipe(begin(this.#context, this.#close()), () => message.reply.ok());
        break;
      case 'tick':
        this.#deps.writes.isTickDue = false;
        if (!this.#isClosed) this.#tick();
        break;
      default:
        message satisfies never;
    }
    this.#tickSoon();
  }

  release(): void {
    this.#reports.close();
  }

  *#close(): Steps {
    const { purges, writes } = this.#deps;
    this.#isClosed = true;
    yield* wait(
      Promise.all([...writes.issuing.values(), atMost(this.#context.clock, CLOSE_MS, this.#reports.send())]),
    );
    const due = purges.writes.due();
    const sites = purges.writes.overflowed();
    for (const [at, write] of due.entries()) {
      const purge = at < LAST_PURGES_MAX ? purges.fitting(write) : undefined;
      if (purge) void this.#issue(purge);
      else if (!sites.includes(write.hashes)) sites.push(write.hashes);
    }
    for (const site of sites) void this.#issue(wholeSite(site));
    yield* wait(Promise.all(writes.issuing.values()));
    // Settle twice, because the first call may join an attempt in progress, which lacks the last writes.
    const settled = writes.deletions.settle().then(() => writes.deletions.settle());
    yield* wait(atMost(this.#context.clock, CLOSE_MS, settled));
    yield* wait(this.#keepWaiting());
  }

  #keepWaiting(): Promise<unknown> {
    const { purges, queue, writes } = this.#deps;
    const waiting = [...purges.writes.due(), ...purges.writes.overflowed().map(wholeSite)];
    return Promise.all([queue.keepOnly(waiting), writes.saved.save()]);
  }

  /** Issues the purge for a write through a peer. Half of the tokens are kept for the writes through this PoP. */
  #tryReported({ site, key16, soft }: Omit<ReportedWrite, 'ageMs'>): Promise<boolean> | undefined {
    const { purges } = this.#deps;
    const hashes = purges.hashesOf(site);
    if (!hashes || this.#isClosed) return undefined;
    const write = { hashes, target: hashes.url(key16), soft };
    return purges.fitting(write)?.soft === soft ? this.#try(write, URL_RATE.burst / 2) : undefined;
  }

  /** Issues the purge for a write, if `tokens` are left and the other limits allow it. */
  #try(write: Omit<Write, 'at'>, tokens: number): Promise<boolean> | undefined {
    const { purges, writes } = this.#deps;
    const { kind, scope } = write.target;
    const now = this.#context.clock.monotonic();
    const [bucket, pauseMs] = kind === 'url' ? [this.#urls, URL_PAUSE_MS] : [this.#prefixes, PREFIX_PAUSE_MS];
    if (bucket.available(now) < tokens) return undefined;
    if (writes.issuing.has(scope) || writes.issuing.has(write.hashes.all.scope)) return undefined;
    // Never pause the purge of a sliced file, or its old slices would be served after the new head.
    const isPaused = !write.isSliced && now < (this.#pausedUntil.get(scope) ?? now);
    const purge = !isPaused && purges.fitting(write);
    if (!purge) return undefined;
    bucket.take(now);
    this.#pausedUntil.set(scope, now + pauseMs);
    return this.#issue(purge);
  }

  #tickSoon(): void {
    if (this.#isClosed || this.#deps.writes.isTickDue || this.#deps.writes.isIdle) return;
    this.#deps.writes.isTickDue = true;
    this.#context.schedule(TICK_MS, { type: 'tick' });
  }

  #tick(): void {
    const { purges } = this.#deps;
    void this.#reports.send();
    void this.#deps.writes.deletions.settle();
    void this.#keepWaiting();
    const fullest = purges.writes.size > 0 ? purges.siteToCompact() : undefined;
    for (const site of [...purges.writes.overflowed(), ...(fullest ? [fullest] : [])]) this.#trySite(site);
    const due = purges.writes.due();
    for (const [site, writes] of Map.groupBy(due, ({ hashes }) => hashes)) {
      const folders = writes.filter(({ stem }) => stem?.endsWith('/')).length;
      if (writes.length + FOLDER_WEIGHT * folders > BACKLOG_MAX) this.#trySite(site);
    }
    for (const write of due) void this.#try(write, 1);
  }

  #trySite(site: SiteScopes): void {
    const now = this.#context.clock.monotonic();
    if (now < (this.#sitePausedUntil.get(site.site) ?? now)) return;
    this.#sitePausedUntil.set(site.site, now + SITE_PAUSE_MS);
    void this.#issue(wholeSite(site));
  }

  /** Resolves to whether the purge was issued. If not, its write stays due. */
  #issue(purge: Purge): Promise<boolean> {
    const { scope } = purge.target;
    const issuing = this.#deps
      .issue(purge)
      .then(() => true)
      .catch((error: unknown) => {
        this.#context.log.debug('a write was not purged yet', { code: codeOf(error) });
        return false;
      })
      .finally(() => this.#deps.writes.issuing.delete(scope));
    this.#deps.writes.issuing.set(scope, issuing);
    return issuing;
  }
}
