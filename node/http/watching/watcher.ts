import { isDeepStrictEqual } from 'node:util';
import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { type Site, siteAllows } from '../../../protocol/charter/charter.ts';
import {
  type Handover,
  mergeWatches,
  packWatch,
  WATCH,
  WATCH_PROTOCOL,
  type Watch,
} from '../../../protocol/demand/watch.ts';
import { coded, codeOf, PresageError } from '../../../protocol/errors.ts';
import { key16Of, type PopId, type ResourceKey, type SiteId } from '../../../protocol/ids.ts';
import type { PurgeNotice } from '../../../protocol/invalidation/purge.ts';
import { SiteScopes } from '../../../protocol/invalidation/scopes.ts';
import { rendezvous } from '../../../protocol/math/rendezvous.ts';
import type { Database, Table } from '../../../protocol/ports/database.ts';
import { declareLimit, type Limit } from '../../../protocol/ports/metrics.ts';
import type { Peers } from '../../../protocol/ports/peers.ts';
import type { Streams } from '../../../protocol/ports/streams.ts';
import type { World } from '../../../protocol/ports/world.ts';
import { isCanonicalKey, STORED_KEY_MAX } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import {
  isNamedInWatch,
  isWatched,
  matchesWatch,
  pathOf,
  WATCH_INTERVAL_MS,
  watchingOf,
} from '../../../protocol/sites/watching.ts';
import { type Rate, TokenBucket } from '../../../protocol/token-bucket.ts';
import { recordTable } from '../../storage/record-table.ts';
import type { CountedRequest, Resolved } from '../admission/request.ts';
import type { Served } from '../cache/observation.ts';
import { Check, type CheckDeps } from './check.ts';
import { IndexVersions } from './versions.ts';

export const WATCHES = recordTable('watches', WATCH, packWatch);

/** Number of PoPs that keep the versions of an index: its home PoP, and the next ones to take over. */
const KEEPERS = 3;
/** Maximum number of watched indexes per site, and of host names per path. Clients can invent both. */
const INDEXES_MAX = 1_024;
const HOSTS_MAX = 8;
/** Time without a client after which an index is forgotten, and between two reports of its use, real ms. */
const UNUSED_MS = 7 * 86_400_000;
const REPORT_MS = 3_600_000;
const REPORTED_MAX = 16_384;
/** Requests of one PoP to the origin of a site. */
const REQUESTS: Rate = { perSecond: 1, burst: 16 };
/** Time in which a PoP that has started finds its peers, and a new home PoP gets the last versions, real ms. */
const SETTLE_MS = 3_000;
/** Least time between two checks of an index. It also gathers the purges of one change, real ms. */
const SPACING_MS = 1_000;
/** Intervals until the next check if the origin has no such index. */
const MISSING_INTERVALS = 10;
const CHECK_MS = 600_000;
const CALL_MS = 30_000;
const RETRY_MS = 5_000;
/** The suite and the folder of a package list, of its copy under `by-hash`, or of a patch for it. */
const APT_LIST = /^(.*\/dists\/[^/]+\/)([\w./-]{1,80}?\/binary-[\w-]{1,32}\/)/;

export interface WatcherDeps extends Omit<CheckDeps, 'versions'>, Pick<World, 'log' | 'metrics'> {
  readonly database: Database;
  readonly sites: Sites;
  readonly streams: Streams;
  readonly peers: Peers;
  /** Whether this PoP starts without peers. */
  readonly isAlone: boolean;
  readonly makesOwnRequests: boolean;
  nameOf(pop: PopId): string | undefined;
}

/** A watched index, as this PoP knows it. Times are real Unix ms, and 0 for never. */
export interface WatchState {
  readonly watch: Watch;
  readonly site: SiteId;
  readonly home: PopId | undefined;
  readonly readAt: number;
  /** The last check by this PoP, with its error, if any. */
  readonly checkedAt: number;
  readonly failure: PresageError | undefined;
  /** New files that this PoP has found since its start. */
  readonly published: number;
}

interface Entry {
  watch: Watch;
  site: Site;
  keepers: readonly PopId[];
  /** The keepers that know all that this PoP does. */
  told: Set<PopId>;
  /** Monotonic ms. */
  dueAt: number;
  notBefore: number;
  /** Whether an upload or a purge has named this very index. */
  isUrgent: boolean;
  checkedAt: number;
  failure: PresageError | undefined;
  published: number;
}

/**
 * Watches the indexes that `Site.watch` names for new files. Any PoP learns of an index from the charter or from its
 * clients, and tells the keepers. The first of them checks it, and passes each version on to the others.
 */
export class Watcher {
  readonly #deps: WatcherDeps;
  readonly #table: Table<Watch>;
  readonly #versions: IndexVersions;
  readonly #limit: Limit;
  readonly #entries = new Map<ResourceKey, Entry>();
  /** When the use of a URL, and of an index with a scheme, is reported again, monotonic ms. */
  readonly #seen = new WeakMap<Resolved, number>();
  readonly #reported = new BoundedMap<string, number>(REPORTED_MAX);
  readonly #budgets = new Map<SiteId, TokenBucket>();
  /** The work in progress: one check for each site, and one handover to each peer. */
  readonly #checks = new Map<SiteId, Promise<void>>();
  readonly #handovers = new Map<PopId, Promise<void>>();
  readonly #retryAt = new Map<PopId, number>();
  /** Peers that make no requests of their own. */
  readonly #unwilling = new Set<PopId>();
  readonly #closing = new AbortController();
  readonly #settledAt: number;
  readonly #unwatchPeers: () => void;
  #cancelTimer: (() => void) | undefined;

  private constructor(deps: WatcherDeps, versions: IndexVersions) {
    this.#deps = deps;
    this.#table = deps.database.table(WATCHES);
    this.#versions = versions;
    this.#limit = declareLimit(deps.metrics, 'watch.indexes', { max: INDEXES_MAX });
    this.#settledAt = deps.clock.monotonic() + (deps.isAlone ? 0 : SETTLE_MS);
    this.#unwatchPeers = deps.peers.watch((peer) => {
      // It may return without its data.
      for (const { told } of this.#entries.values()) told.delete(peer);
      this.#retryAt.delete(peer);
      this.#unwilling.delete(peer);
      this.review();
    });
  }

  /** Returns undefined if this PoP makes no requests of its own. The next PoP then checks its indexes. */
  static async open(deps: WatcherDeps): Promise<Watcher | undefined> {
    if (!deps.makesOwnRequests) {
      deps.streams.handle(WATCH_PROTOCOL, () => Promise.reject(new PresageError('PEER_INCOMPATIBLE')));
      return undefined;
    }
    const watcher = new Watcher(deps, await IndexVersions.open(deps.database, deps.metrics));
    const stored: Watch[] = [];
    for await (const [, watch] of watcher.#table.entries()) stored.push(watch);
    for (const watch of stored) {
      const site = watcher.#siteOf(watch);
      if (site) watcher.#entries.set(watch.key, watcher.#entryOf(watch, site));
      else watcher.#forget(watch.key);
    }
    deps.streams.handle(WATCH_PROTOCOL, (from, handover) => watcher.#receive(from, handover));
    watcher.review();
    return watcher;
  }

  list(): WatchState[] {
    return [...this.#entries.values()].map(({ watch, site, keepers, checkedAt, failure, published }) => ({
      watch,
      site: site.id,
      home: keepers[0],
      readAt: this.#versions.readAt(watch.key),
      checkedAt,
      failure,
      published,
    }));
  }

  /** Follows the charter and the peers. Call it when either has changed. */
  review(): void {
    for (const [key, entry] of this.#entries) {
      const site = this.#siteOf(entry.watch);
      if (site) this.#assign(entry, site);
      else this.#forget(key);
    }
    for (const site of this.#deps.sites.all)
      for (const [key, isHttps] of watchingOf(site).named)
        this.#learn({ key, isHttps, usedAt: 0, uploadedAt: 0, lists: [] });
    this.#wake();
  }

  /** Learns indexes, host names and uploads from a response that a client of a site with `watch` received. */
  served({ request, resolved }: CountedRequest, { status, source }: Served): void {
    const { clock } = this.#deps;
    const { site, host, key, path } = resolved;
    const isHttps = request.secure;
    if (status >= 300 && status !== 304) return;
    if (request.method === 'PUT') {
      const now = Math.floor(clock.now());
      this.#learn({ key, isHttps, usedAt: now, uploadedAt: now, lists: [] });
      return;
    }
    const at = clock.monotonic();
    if (source.kind === 'pass' || request.hasAuthorization || at < (this.#seen.get(resolved) ?? 0)) return;
    this.#seen.set(resolved, at + REPORT_MS);
    const [, suite, list] = APT_LIST.exec(key) ?? [];
    if (list) {
      for (const name of ['InRelease', 'Release']) {
        const release = this.#entries.get((suite + name) as ResourceKey);
        if (release) this.#learn({ ...release.watch, lists: [list] });
      }
    }
    const { paths, named } = watchingOf(site);
    const keys = paths.map((own) => (host + own) as ResourceKey);
    if (named.has(key) || matchesWatch(site, path)) keys.push(key);
    for (const used of keys) {
      if (at < (this.#reported.get(`${isHttps} ${used}`) ?? 0)) continue;
      this.#reported.set(`${isHttps} ${used}`, at + REPORT_MS);
      this.#learn({ key: used, isHttps, usedAt: Math.floor(clock.now()), uploadedAt: 0, lists: [] });
    }
  }

  /** Checks all indexes of a purged site. Publishers purge the pages that have changed, and often forget the feed. */
  purged(purges: readonly PurgeNotice[]): void {
    if (this.#entries.size === 0) return;
    const targets = purges.map(({ body }) => body.target);
    const [hashes, scopes] = [
      new Set(targets.map(({ site }) => site)),
      new Set(targets.map(({ scope }) => scope)),
    ];
    const sites = new Set(
      this.#deps.sites.all.filter(({ watch, secret }) => watch && hashes.has(new SiteScopes(secret).site)),
    );
    const now = this.#deps.clock.monotonic();
    for (const [key, entry] of this.#entries) {
      if (!sites.has(entry.site) || !this.#isHome(entry)) continue;
      entry.dueAt = Math.min(entry.dueAt, now);
      entry.isUrgent ||= scopes.has(key16Of(key, entry.site.secret));
    }
    this.#wake();
  }

  async close(): Promise<void> {
    this.#closing.abort(new PresageError('CANCELLED'));
    this.#cancelTimer?.();
    this.#unwatchPeers();
    await Promise.all([...this.#checks.values(), ...this.#handovers.values()]);
  }

  /** Returns the site of an index, unless this PoP must not or need not watch it. */
  #siteOf({ key, usedAt }: Watch): Site | undefined {
    const { sites, peers, clock } = this.#deps;
    const site = sites.ofKey(key);
    if (!site || !this.#allows(site, peers.self) || key.length > STORED_KEY_MAX) return undefined;
    const isWanted =
      watchingOf(site).named.has(key) || (isWatched(site, key) && clock.now() < usedAt + UNUSED_MS);
    return isWanted ? site : undefined;
  }

  #allows(site: Site, pop: PopId): boolean {
    return siteAllows(site, this.#deps.nameOf(pop) ?? '');
  }

  #keepersOf(key: ResourceKey, site: Site): PopId[] {
    const { peers, streams } = this.#deps;
    const able = peers
      .connected()
      .filter(
        (pop) => this.#allows(site, pop) && streams.speaks(pop, WATCH_PROTOCOL) && !this.#unwilling.has(pop),
      );
    return rendezvous(key16Of(key, site.secret), [peers.self, ...able]).slice(0, KEEPERS);
  }

  #assign(entry: Entry, site: Site): void {
    const wasHome = this.#isHome(entry);
    entry.site = site;
    entry.keepers = this.#keepersOf(entry.watch.key, site);
    // A PoP that is no longer a keeper deletes its versions.
    for (const pop of entry.told) if (!entry.keepers.includes(pop)) entry.told.delete(pop);
    if (!wasHome && this.#isHome(entry)) entry.notBefore = this.#deps.clock.monotonic() + SETTLE_MS;
  }

  #isHome({ keepers }: Entry): boolean {
    return keepers[0] === this.#deps.peers.self;
  }

  #entryOf(watch: Watch, site: Site): Entry {
    return {
      watch,
      site,
      keepers: this.#keepersOf(watch.key, site),
      told: new Set(),
      dueAt: this.#deps.clock.monotonic(),
      notBefore: this.#settledAt,
      isUrgent: false,
      checkedAt: 0,
      failure: undefined,
      published: 0,
    };
  }

  /** Merges what this PoP or another has learned. The latter tells the other keepers itself. */
  #learn(news: Watch, isOwn = true): Entry | undefined {
    const site = this.#siteOf(news);
    if (!site || this.#closing.signal.aborted) return undefined;
    const known = this.#entries.get(news.key);
    const watch = known ? mergeWatches(known.watch, news) : news;
    if (isDeepStrictEqual(known?.watch, watch)) return known;
    if (!known) this.#makeRoom(site, news.key);
    const entry = known ?? this.#entryOf(watch, site);
    if (watch.uploadedAt > (known?.watch.uploadedAt ?? 0)) Object.assign(entry, { dueAt: 0, isUrgent: true });
    if (watch.lists.length > entry.watch.lists.length) entry.dueAt = 0;
    entry.watch = watch;
    if (isOwn) entry.told = new Set();
    this.#entries.set(watch.key, entry);
    this.#table.put(watch.key, watch).catch(this.#failed);
    this.#wake();
    return entry;
  }

  /** Forgets the index that was used least recently, if there would be too many. */
  #makeRoom(site: Site, key: ResourceKey): void {
    const { named } = watchingOf(site);
    const learned = [...this.#entries.values()]
      .filter((entry) => entry.site === site && !named.has(entry.watch.key))
      .map(({ watch }) => watch);
    const atOtherHosts = learned.filter((watch) => pathOf(watch.key) === pathOf(key));
    this.#limit.record(learned.length);
    if (atOtherHosts.length < HOSTS_MAX && learned.length < INDEXES_MAX) return;
    const rivals = atOtherHosts.length < HOSTS_MAX ? learned : atOtherHosts;
    this.#limit.reject();
    this.#forget(rivals.reduce((oldest, watch) => (watch.usedAt < oldest.usedAt ? watch : oldest)).key);
  }

  #forget(key: ResourceKey): void {
    this.#entries.delete(key);
    Promise.all([this.#versions.prune(key), this.#table.del(key)]).catch(this.#failed);
  }

  /** Runs `#advance` after a delay, by default when the current events have been handled. */
  #wake(delayMs = 0): void {
    this.#cancelTimer?.();
    if (this.#closing.signal.aborted || this.#entries.size === 0 || delayMs === Number.POSITIVE_INFINITY)
      return;
    this.#cancelTimer = this.#deps.clock.after(Math.ceil(delayMs), () => this.#advance());
  }

  /** Starts the checks and handovers that are due, and sleeps until the next one is. */
  #advance(): void {
    const { clock, peers } = this.#deps;
    const now = clock.monotonic();
    let nextAt = Number.POSITIVE_INFINITY;
    const isDue = (at: number) => {
      if (at > now) nextAt = Math.min(nextAt, at);
      return at <= now;
    };
    const start = <K>(running: Map<K, Promise<void>>, id: K, work: Promise<void>) =>
      running.set(
        id,
        work.finally(() => {
          running.delete(id);
          this.#wake();
        }),
      );
    const entries = [...this.#entries.values()].sort(
      (a, b) => Number(b.isUrgent) - Number(a.isUrgent) || a.dueAt - b.dueAt,
    );
    for (const entry of entries) {
      const { id } = entry.site;
      for (const pop of entry.keepers) {
        if (pop === peers.self || entry.told.has(pop) || this.#handovers.has(pop)) continue;
        if (isDue(this.#retryAt.get(pop) ?? 0)) start(this.#handovers, pop, this.#handOver(pop));
      }
      if (!this.#isHome(entry) || this.#checks.has(id)) continue;
      const budget = this.#budgets.get(id) ?? new TokenBucket(REQUESTS, now);
      this.#budgets.set(id, budget);
      if (isDue(Math.max(entry.dueAt, entry.notBefore, now + budget.delayMs(now, 1))))
        start(this.#checks, id, this.#check(entry, budget));
    }
    this.#wake(nextAt - now);
  }

  async #check(entry: Entry, budget: TokenBucket): Promise<void> {
    const { clock, log, metrics } = this.#deps;
    const { watch, site } = entry;
    const { key } = watch;
    if (!this.#siteOf(watch)) return this.#forget(key);
    const intervalMs = site.watchInterval ?? WATCH_INTERVAL_MS;
    // A purge or an upload during the check makes the index due again.
    Object.assign(entry, {
      dueAt: Number.POSITIVE_INFINITY,
      notBefore: clock.monotonic() + SPACING_MS,
      isUrgent: false,
    });
    const timeout = new AbortController();
    const cancel = clock.after(CHECK_MS, () => timeout.abort(new PresageError('ORIGIN_TIMEOUT')));
    const signal = AbortSignal.any([this.#closing.signal, timeout.signal]);
    const check = new Check({ ...this.#deps, versions: this.#versions }, site, watch, signal);
    const failure = await check.run().then(() => undefined, coded);
    cancel();
    if (this.#closing.signal.aborted) return;
    const { requests, published, isChanged } = check;
    const isMissing = failure?.code === 'CONTENT_UNCACHEABLE' || failure?.code === 'INPUT_MALFORMED';
    const wasNeverRead = this.#versions.readAt(key) === 0;
    budget.spend(clock.monotonic(), Math.max(1, requests));
    metrics.count('index_checks_total', {
      site: site.id,
      outcome: failure ? 'failed' : isChanged ? 'changed' : 'unchanged',
    });
    metrics.count('index_new_files_total', { site: site.id }, published);
    // Queries may contain secrets.
    const index = key.split('?', 1)[0];
    if (published > 0) log.info('an index names new files', { index, files: published });
    // A pattern also matches what is no index, or is private.
    if (!this.#entries.has(key) || (isMissing && wasNeverRead && !isNamedInWatch(site, key)))
      return this.#forget(key);
    if (failure && failure.code !== entry.failure?.code)
      log.warn('a watched index cannot be read', { index, code: failure.code, reason: failure.message });
    if (isChanged) entry.told = new Set();
    const pauseMs = isMissing && wasNeverRead ? MISSING_INTERVALS * intervalMs : intervalMs;
    entry.dueAt = Math.min(entry.dueAt, clock.monotonic() + pauseMs);
    Object.assign(entry, { checkedAt: clock.now(), failure, published: entry.published + published });
  }

  /** Tells a keeper about all indexes that it may not know as well as this PoP. */
  async #handOver(pop: PopId): Promise<void> {
    const { streams, peers, clock } = this.#deps;
    const options = { deadlineMs: CALL_MS, signal: this.#closing.signal };
    for (const entry of [...this.#entries.values()]) {
      const { watch, told } = entry;
      if (told.has(pop) || !entry.keepers.includes(pop)) continue;
      try {
        const handover = { watch, readAt: this.#versions.readAt(watch.key) };
        const readAt = await streams.call(pop, WATCH_PROTOCOL, handover, options);
        for (const inner of this.#versions.since(watch.key, readAt)) {
          const version = await this.#versions.get(watch.key, inner);
          await streams.call(pop, WATCH_PROTOCOL, { ...handover, version }, options);
        }
        told.add(pop);
      } catch (error) {
        if (coded(error).data.code === 'PEER_INCOMPATIBLE') {
          this.#unwilling.add(pop);
          return this.review();
        }
        this.#retryAt.set(pop, clock.monotonic() + RETRY_MS);
        // A peer whose charter is behind refuses some indexes, but takes others.
        if (codeOf(error) !== 'PEER_REFUSED') return;
      }
      const { keepers } = entry;
      const isPassedOn = !keepers.includes(peers.self) && keepers.every((keeper) => entry.told.has(keeper));
      if (isPassedOn) await this.#versions.prune(watch.key).catch(this.#failed);
    }
  }

  async #receive(from: PopId, { watch, readAt, version }: Handover): Promise<number> {
    const { sites, clock } = this.#deps;
    const { key } = watch;
    const site = sites.ofKey(key);
    // A time in the future would prevail over all later news.
    const latest = Math.floor(clock.now()) + REPORT_MS;
    const isSound = Math.max(watch.usedAt, watch.uploadedAt, readAt, version?.readAt ?? 0) <= latest;
    const isAllowed = site && this.#allows(site, from) && isCanonicalKey(key, keyingOf(site));
    const entry = isSound && isAllowed && this.#learn(watch, false);
    if (!entry) throw new PresageError('PEER_REFUSED', 'this PoP does not watch that index');
    const isBehind = () => this.#versions.readAt(key) < readAt;
    // A check without the last version would overlook what is new since then.
    if (isBehind()) entry.notBefore = clock.monotonic() + CALL_MS;
    if (!version) return this.#versions.readAt(key);
    await this.#versions.put(key, version);
    if (!isBehind()) entry.notBefore = 0;
    this.#wake();
    return this.#versions.readAt(key);
  }

  readonly #failed = (error: unknown): void => {
    this.#deps.metrics.count('errors_total', { code: codeOf(error) });
  };
}
