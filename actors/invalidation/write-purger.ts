import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { Key16 } from '../../protocol/core/ids.ts';
import { declareLimit, type Limit } from '../../protocol/core/ports/metrics.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { HEAD_STATUS } from '../../protocol/core/slices.ts';
import { TokenBucket } from '../../protocol/core/token-bucket.ts';
import type { Purge } from '../../protocol/purge/invalidation/purge.ts';
import type { SiteScopes } from '../../protocol/purge/invalidation/scopes.ts';
import { STEM_LENGTH_MAX } from '../../protocol/purge/invalidation/stems.ts';
import { WRITES_PROTOCOL } from '../../protocol/purge/invalidation/write-log.ts';
import { type Change, DUE_MAX, type Write } from '../../protocol/purge/invalidation/writes.ts';
import type { Holder } from '../../protocol/replication/catalogue/holdings.ts';
import { variantId } from '../../protocol/replication/catalogue/versions.ts';
import { plainSpelling } from '../../protocol/sites/spellings.ts';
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
/** Waiting writes above which further ones are only reported, if that reaches all members. These take 10 s. */
const REPORTED_BACKLOG = 200;
/** Purges that are issued one by one at shutdown, whatever the rate. */
const LAST_PURGES_MAX = 64;
const TICK_MS = 500;
/** Longest delay of the response to a write, real ms. */
const WAIT_MS = 1_000;
/** Longest wait for a peer to take the reports: at shutdown, and before uploaded files are replicated, real ms. */
const CLOSE_MS = 1_000;
const REPORT_MS = 3_000;
/** A replica that is announced this soon after a write is probably older, real ms. */
const ANNOUNCEMENT_MS = 1_000;

export interface WritePurgerDeps extends WriteReportsDeps, Pick<World, 'log'> {
  readonly isStandalone: boolean;
  /** Resolves when a purge is on disk and in effect on this PoP. */
  issue(purge: Purge): Promise<unknown>;
}

/**
 * Turns the writes through this PoP into purges. Any client can write, so a purge is issued only for what some PoP
 * stores, and at a limited rate. The others wait in `PurgeSet.writes`, where they already apply to this PoP.
 * Writes without a purge are reported to the peers.
 */
export class WritePurger {
  readonly #deps: WritePurgerDeps;
  readonly #urls: TokenBucket;
  readonly #prefixes: TokenBucket;
  /** When a URL or prefix, and a whole site, may be purged again, monotonic ms. */
  readonly #pausedUntil = new BoundedMap<string, number>(DUE_MAX);
  readonly #sitePausedUntil = new Map<string, number>();
  readonly #issuing = new Map<string, Promise<void>>();
  readonly #limit: Limit;
  readonly #reports: WriteReports;
  #cancelTick: (() => void) | undefined;
  #isClosed = false;

  constructor(deps: WritePurgerDeps) {
    const {
      clock,
      metrics,
      purges,
      index: { catalogue },
    } = deps;
    this.#deps = deps;
    this.#urls = new TokenBucket(URL_RATE, clock.monotonic());
    this.#prefixes = new TokenBucket(PREFIX_RATE, clock.monotonic());
    this.#limit = declareLimit(metrics, 'purge.writes', { max: DUE_MAX, used: () => purges.writes.size });
    this.#reports = new WriteReports(deps, ({ site, key16, soft }) => {
      const target = purges.hashesOf(site)?.url(key16);
      // The other half is for the writes through this PoP.
      const isPossible = target && !this.#isClosed && purges.fitting({ target, soft })?.soft === soft;
      return isPossible
        ? this.#try({ hashes: purges.hashesOf(site)!, target, soft }, URL_RATE.burst / 2)
        : undefined;
    });
    catalogue.peers.onHeld = (key16, holder) => this.#announced(key16, holder);
  }

  /** Takes effect on this PoP at once. Resolves when the purges that need not wait are on disk. Never rejects. */
  async written(changes: readonly Change[]): Promise<void> {
    const due = changes.flatMap((change) => this.#note(change));
    // Writes that wait get the last tokens.
    const issued = due.flatMap((write) => this.#try(write, this.#cancelTick ? URL_RATE.perSecond : 1) ?? []);
    this.#tickSoon();
    if (issued.length === 0) return;
    const late = Promise.withResolvers<void>();
    const cancel = this.#deps.clock.after(WAIT_MS, late.resolve);
    await Promise.race([Promise.all(issued), late.promise]).finally(cancel);
  }

  /**
   * Resolves when the peers know of the writes so far. A peer cannot tell how long a report was delayed, so it may purge
   * a response that was fetched after the write, but before the report. Never rejects.
   */
  reported(): Promise<void> {
    return this.#reports.flush(REPORT_MS);
  }

  /** Issues the purges that still wait, because they would be lost. */
  async close(): Promise<void> {
    const { purges } = this.#deps;
    this.#isClosed = true;
    this.#cancelTick?.();
    await Promise.all([...this.#issuing.values(), this.#reports.flush(CLOSE_MS)]);
    const due = purges.writes.due();
    const sites = purges.writes.overflowed();
    for (const [at, write] of due.entries()) {
      const purge = at < LAST_PURGES_MAX ? purges.fitting(write) : undefined;
      if (purge) void this.#issue(purge);
      else if (!sites.includes(write.hashes)) sites.push(write.hashes);
    }
    for (const site of sites) void this.#issue(wholeSite(site));
    await Promise.all(this.#issuing.values());
  }

  /** Returns the writes that need a purge. */
  #note(change: Change): Write[] {
    const {
      purges,
      index: { catalogue },
      clock,
      isStandalone,
    } = this.#deps;
    const { site, key, key16, views, isReplaced, isCreated, namesHash, isPosted, isFolder } = change;
    const hashes = purges.hashesOf(site);
    if (!hashes) return [];
    this.#deps.missedWrites?.add(key16);
    const at = clock.now();
    // Peers do not announce all that they store. What this PoP stores, they probably do too.
    const isStored = catalogue.has(key16) || catalogue.peers.holders(key16).length > 0;
    // The edge drops the responses of this PoP itself, but not their slices.
    const isSliced = catalogue.get(key16).some(({ status }) => status === HEAD_STATUS);
    const own = { hashes, at, isCreated, namesHash, target: hashes.url(key16), soft: !isReplaced };
    const due: Write[] = [];
    if (isStandalone ? isSliced && isReplaced : isStored && (isSliced || !this.#isBacklogged)) due.push(own);
    else if (!isStandalone) {
      purges.writes.watch(own);
      this.#reports.add({ site, key16, soft: own.soft });
    }
    // Frameworks request the data of a page with a further parameter, such as `_rsc` of Next.js.
    const prefixes = views.filter((view) => (isPosted && isStored) || catalogue.stems.has(view));
    const folder = key.replace(/\/?(?:\?.*)?$/, '/');
    if (isFolder === 'unknown' ? catalogue.stems.has(folder) : isFolder) prefixes.push(folder);
    for (const prefix of prefixes.filter(({ length }) => length <= STEM_LENGTH_MAX)) {
      const stem = plainSpelling(prefix);
      for (const target of hashes.targets({ kind: 'prefix', prefix }))
        due.push({ hashes, at, target, soft: true, stem });
    }
    return due.flatMap((write) => this.#add(write) ?? []);
  }

  get #isBacklogged(): boolean {
    return this.#deps.purges.writes.size - this.#issuing.size >= REPORTED_BACKLOG && this.#reports.reachesAll;
  }

  #add(write: Write): Write | undefined {
    const added = this.#deps.purges.wrote(write);
    if (!added) this.#limit.reject();
    return added;
  }

  /** A peer that gets no reports may have requested its replica before a write, and announced it afterwards. */
  #announced(key16: Key16, { pop, variant, content }: Holder): void {
    const {
      purges,
      index: { catalogue },
      clock,
    } = this.#deps;
    const write = purges.writes.watched(key16);
    if (!write || this.#deps.streams.speaks(pop, WRITES_PROTOCOL)) return;
    // The replicas of this PoP are younger than the write.
    if (catalogue.get(key16).some((replica) => replica.content === content)) return;
    // New files are often replicated at once. A wrong clock only leaves a peer with its response until that expires.
    const storedAt = catalogue.versions.get(variantId(key16, variant))?.stamp.time ?? 0;
    if (write.isCreated && storedAt > write.at) return;
    this.#add({ ...write, soft: write.soft || clock.now() - write.at > ANNOUNCEMENT_MS });
    this.#tickSoon();
  }

  /** Issues the purge for a write, if `tokens` are left and the other limits allow it. */
  #try(write: Omit<Write, 'at'>, tokens: number): Promise<void> | undefined {
    const { purges, clock } = this.#deps;
    const { kind, scope } = write.target;
    const now = clock.monotonic();
    const [bucket, pauseMs] = kind === 'url' ? [this.#urls, URL_PAUSE_MS] : [this.#prefixes, PREFIX_PAUSE_MS];
    if (bucket.available(now) < tokens) return undefined;
    if (this.#issuing.has(scope) || this.#issuing.has(write.hashes.all.scope)) return undefined;
    const purge = now >= (this.#pausedUntil.get(scope) ?? now) && purges.fitting(write);
    if (!purge) return undefined;
    bucket.take(now);
    this.#pausedUntil.set(scope, now + pauseMs);
    return this.#issue(purge);
  }

  #tickSoon(): void {
    if (this.#isClosed || (this.#deps.purges.writes.isIdle && this.#reports.isIdle)) return;
    this.#cancelTick ??= this.#deps.clock.after(TICK_MS, () => {
      this.#cancelTick = undefined;
      this.#tick();
      this.#tickSoon();
    });
  }

  #tick(): void {
    const { purges } = this.#deps;
    this.#reports.send();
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
    const now = this.#deps.clock.monotonic();
    if (now < (this.#sitePausedUntil.get(site.site) ?? now)) return;
    this.#sitePausedUntil.set(site.site, now + SITE_PAUSE_MS);
    void this.#issue(wholeSite(site));
  }

  /** Never rejects. If a purge fails, its write stays due. */
  #issue(purge: Purge): Promise<void> {
    const { scope } = purge.target;
    const issuing = this.#deps
      .issue(purge)
      .catch((error: unknown) => this.#deps.log.debug('a write was not purged yet', { code: codeOf(error) }))
      .then(() => void this.#issuing.delete(scope));
    this.#issuing.set(scope, issuing);
    return issuing;
  }
}

/** It replaces all soft purges of the site that this PoP keeps. */
const wholeSite = (site: SiteScopes): Purge => ({ target: site.all, soft: true });
