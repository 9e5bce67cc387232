import type { Site } from '../../protocol/charter/charter.ts';
import { codeOf } from '../../protocol/errors.ts';
import { type Key16, key16Of, type SiteId } from '../../protocol/ids.ts';
import { key16OfPurge, type PurgeNotice } from '../../protocol/invalidation/purge.ts';
import { SiteScopes } from '../../protocol/invalidation/scopes.ts';
import { SETTLE_MS } from '../../protocol/placement/warming.ts';
import type { Replica } from '../../protocol/replica.ts';
import {
  fileOfHead,
  SLICE_BYTES,
  STORED_HEAD_BYTES,
  sliceCount,
  sliceKey,
  sliceOf,
} from '../../protocol/slices.ts';
import { type Loss, type SiteProgress, SiteWarming } from './site-warming.ts';
import { sleep, type WarmingDeps } from './warming.ts';

/** Maximum number of resources that wait for the choice, and for their turn. */
const WAITING_MAX = 50_000;
/** A response with a shorter lifetime is warmed only if it is requested in most of its lifetimes, ms. */
const SHORT_LIFETIME_MS = 60_000;
/** Rest after a search of the disk, as a multiple of its duration. Some sites purge every few seconds. */
const REST_FACTOR = 20;
/** Number of resources that a search examines before it lets clients be served. */
const SEARCH_STEP = 4_096;

/** Learns what purges take from this PoP, and chooses what is fetched again before clients request it. */
export class PurgeWarming {
  readonly #deps: WarmingDeps;
  readonly #sites = new Map<SiteId, SiteWarming>();
  readonly #hashes = new WeakMap<Site, string>();
  #losses = new Map<Key16, Loss>();
  #cancelChoice: (() => void) | undefined;
  /** Resources whose replicas on disk may be purged; `all` after a purge by prefix or surrogate key. */
  #suspects: Set<Key16> | 'all' = new Set();
  #isSearching = false;
  #isClosed = false;

  constructor(deps: WarmingDeps) {
    this.#deps = deps;
    deps.replicas.catalogue.onPurged = (replica) => this.#lost(replica);
  }

  /** The sites that are being warmed. */
  get progress(): SiteProgress[] {
    return [...this.#sites.values()].filter(({ isDone }) => !isDone).map(({ progress }) => progress);
  }

  /** Learns of purges that have taken effect. The catalogue reports the replicas in memory that they match. */
  purged(purges: readonly PurgeNotice[]): void {
    const { replicas, demand, sites, warmedSite } = this.#deps;
    for (const [hash, ofSite] of Map.groupBy(purges, ({ body }) => body.target.site)) {
      const site = sites().find((one) => this.#hashOf(one) === hash);
      if (!site) continue;
      for (const key16 of ofSite.map(({ body }) => key16OfPurge(body))) {
        if (!key16) replicas.catalogue.worth.warming.purgedMany(site.id, demand.now());
        if (!warmedSite(site.id) || this.#suspects === 'all') continue;
        this.#suspects = key16 && this.#suspects.size < WAITING_MAX ? this.#suspects.add(key16) : 'all';
      }
    }
    if (!this.#isSearching) void this.#searchDisk();
  }

  close(): void {
    this.#isClosed = true;
    this.#deps.replicas.catalogue.onPurged = () => undefined;
    this.#cancelChoice?.();
    this.#takeLosses();
    for (const site of this.#sites.values()) site.close();
  }

  #hashOf(site: Site): string {
    const hash = this.#hashes.get(site) ?? new SiteScopes(site.secret).site;
    this.#hashes.set(site, hash);
    return hash;
  }

  /** Finds the purged replicas that are worth warming, but are not in memory. */
  async #searchDisk(): Promise<void> {
    const { clock, demand, replicas, log } = this.#deps;
    const { catalogue } = replicas;
    const { warming } = catalogue.worth;
    this.#isSearching = true;
    while (!this.#isClosed && (this.#suspects === 'all' || this.#suspects.size > 0)) {
      const startedAt = clock.monotonic();
      const keys = this.#suspects === 'all' ? warming.tracked() : [...this.#suspects];
      this.#suspects = new Set();
      for (const [index, key16] of keys.entries()) {
        if (index % SEARCH_STEP === SEARCH_STEP - 1) await sleep(clock, 0);
        if (this.#isClosed) return;
        if (catalogue.get(key16).length > 0 || !catalogue.has(key16)) continue;
        if (!warming.isLikely(key16, demand.now())) continue;
        await replicas
          .sweep(key16)
          .catch((error: unknown) => log.debug('a purged response was not read', { code: codeOf(error) }));
      }
      await sleep(clock, REST_FACTOR * (clock.monotonic() - startedAt));
    }
    this.#isSearching = false;
  }

  #lost(replica: Replica): void {
    const { clock, demand, replicas, copying, warmedSite } = this.#deps;
    const { worth } = replicas.catalogue;
    const { key, key16, variant, status } = replica;
    const isKnown = worth.warming.purged(key16, demand.now());
    const site = warmedSite(replica.site);
    // The slices of the next version have other keys. They come with their head.
    if (!isKnown || !site || sliceOf(key) || this.#losses.size >= WAITING_MAX) return;
    const file = fileOfHead(replica);
    const lifetimeMs = status === 200 || file ? copying.repeatableMs(site, replica) : 0;
    if (lifetimeMs === 0) return;
    if (lifetimeMs < SHORT_LIFETIME_MS && !worth.isExpectedWithin(key16, lifetimeMs, demand.now())) return;
    const earlier = this.#losses.get(key16);
    if (!earlier && worth.warming.queued.has(key16)) return;
    const variants = [...new Set([...(earlier?.variants ?? []), variant])];
    this.#losses.set(key16, { key, key16, site: site.id, variants, file });
    worth.warming.queued.add(key16);
    this.#cancelChoice ??= clock.after(SETTLE_MS, () => this.#choose());
  }

  #takeLosses(): Map<Key16, Loss> {
    const losses = this.#losses;
    this.#losses = new Map();
    for (const key16 of losses.keys()) this.#deps.replicas.catalogue.worth.warming.queued.delete(key16);
    return losses;
  }

  #choose(): void {
    const { demand, replicas } = this.#deps;
    const { warming } = replicas.catalogue.worth;
    const losses = this.#takeLosses();
    this.#cancelChoice = undefined;
    const candidates = [...losses.values()].map((loss) => [loss.key16, this.#extentOf(loss)] as const);
    const chosen = warming
      .choose('purge', new Map(candidates), demand.now())
      .slice(0, Math.max(0, WAITING_MAX - warming.queued.size))
      .map((order) => [order, losses.get(order.key16)!] as const);
    for (const [id, site] of this.#sites) if (site.isDone) this.#sites.delete(id);
    for (const [id, ofSite] of Map.groupBy(chosen, ([, loss]) => loss.site)) {
      const site = this.#sites.get(id) ?? new SiteWarming(id, this.#deps);
      this.#sites.set(id, site);
      site.add(ofSite);
    }
  }

  /** Returns how far clients read into a sliced file, bytes, or 0 for another response. */
  #extentOf({ file, site: id }: Loss): number {
    const { demand, replicas, warmedSite } = this.#deps;
    const site = file && warmedSite(id);
    if (!file || !site) return 0;
    const isLikely = (index: number) =>
      replicas.catalogue.worth.warming.isLikely(
        key16Of(sliceKey({ file, index }), site.secret),
        demand.now(),
      );
    let slices = 0;
    while (slices < sliceCount(file) && isLikely(slices)) slices += 1;
    return Math.max(STORED_HEAD_BYTES, slices * SLICE_BYTES);
  }
}
