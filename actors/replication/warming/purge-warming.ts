import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { codeOf } from '../../../protocol/core/errors.ts';
import { type Key16, key16Of, type SiteId } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import {
  fileOfHead,
  SLICE_BYTES,
  STORED_HEAD_BYTES,
  sliceCount,
  sliceKey,
  sliceOf,
} from '../../../protocol/core/slices.ts';
import { SETTLE_MS } from '../../../protocol/placement/warming.ts';
import { type IssuedPurge, key16OfPurge } from '../../../protocol/purge/invalidation/purge.ts';
import { SiteScopes } from '../../../protocol/purge/invalidation/scopes.ts';
import { isShadowKey } from '../../../protocol/sites/shadow-rules.ts';
import type { ActorContext } from '../../kernel/actor.ts';
import { begin, type Steps, wait } from '../../kernel/steps.ts';
import { type Loss, type SiteProgress, SiteWarming, type SiteWarmingMessage } from './site-warming.ts';
import { sleep, type WarmingDeps } from './warming.ts';

/** Maximum number of resources that wait for the choice, and for their turn. */
const WAITING_MAX = 50_000;
/** A response with a shorter lifetime is warmed only if it is requested in most of its lifetimes, ms. */
const SHORT_LIFETIME_MS = 60_000;
/** Rest after a search of the disk, as a multiple of its duration. Some sites purge every few seconds. */
const REST_FACTOR = 20;
/** Number of resources that a search examines before it lets clients be served. */
const SEARCH_STEP = 4_096;

export type PurgeWarmingMessage =
  /** These replicas were purged. The list grows until the message is handled, because a purge may match them all. */
  | { readonly type: 'lost'; readonly losses: Loss[] }
  /** The purges of one change have had time to arrive. */
  | { readonly type: 'choose' }
  | SiteWarmingMessage;

type Context = Pick<ActorContext<PurgeWarmingMessage>, 'clock' | 'log' | 'pipe' | 'schedule' | 'send'>;

/** Learns what purges take from this PoP, and chooses what is fetched again before clients request it. */
export class PurgeWarming {
  readonly #deps: WarmingDeps;
  readonly #context: Context;
  readonly #sites = new Map<SiteId, SiteWarming>();
  readonly #hashes = new WeakMap<Site, string>();
  #losses = new Map<Key16, Loss>();
  /** Resources whose replicas on disk may be purged; `all` after a purge by prefix or surrogate key. */
  #suspects: Set<Key16> | 'all' = new Set();
  #isSearching = false;

  constructor(deps: WarmingDeps, context: Context) {
    this.#deps = deps;
    this.#context = context;
    const { catalogue } = deps.replicas;
    const losses: Loss[] = [];
    catalogue.onPurged = (replica) => {
      if (isShadowKey(replica.key)) return;
      const isKnown = deps.utility.warming.purged(replica.key16, deps.demand.now());
      const loss = isKnown && losses.length < WAITING_MAX && lossOf(deps, replica);
      if (loss && losses.push(loss) === 1) context.send({ type: 'lost', losses });
    };
  }

  /** The sites that are being warmed. */
  get progress(): SiteProgress[] {
    return [...this.#sites.values()].filter(({ isDone }) => !isDone).map(({ progress }) => progress);
  }

  /** Learns of purges that have taken effect. The catalogue reports the replicas in memory that they match. */
  purged(purges: readonly IssuedPurge[]): void {
    const { demand, sites, warmedSite } = this.#deps;
    const bySite = Map.groupBy(purges, ({ body }) => body.target.site);
    for (const site of sites()) {
      const ofSite = bySite.get(this.#hashOf(site));
      if (!ofSite) continue;
      for (const key16 of ofSite.map(({ body }) => key16OfPurge(body))) {
        if (!key16) this.#deps.utility.warming.purgedMany(site.id, demand.now());
        if (!warmedSite(site.id) || this.#suspects === 'all') continue;
        this.#suspects = key16 && this.#suspects.size < WAITING_MAX ? this.#suspects.add(key16) : 'all';
      }
    }
    if (!this.#isSearching) void begin(this.#context, this.#searchDisk());
  }

  receive(message: PurgeWarmingMessage): void {
    if (message.type === 'lost') for (const loss of message.losses.splice(0)) this.#lost(loss);
    else if (message.type === 'choose') this.#choose();
    else this.#sites.get(message.site)?.resume();
  }

  close(): void {
    this.#deps.replicas.catalogue.onPurged = () => undefined;
    this.#takeLosses();
    for (const site of this.#sites.values()) site.close();
  }

  #hashOf(site: Site): string {
    return this.#hashes.getOrInsertComputed(site, () => new SiteScopes(site.secret).site);
  }

  /** Finds the purged replicas that are worth warming, but are not in memory. */
  *#searchDisk(): Steps {
    const { demand, replicas } = this.#deps;
    const { clock, log } = this.#context;
    const { catalogue } = replicas;
    const { warming } = this.#deps.utility;
    this.#isSearching = true;
    while (this.#suspects === 'all' || this.#suspects.size > 0) {
      const startedAt = clock.monotonic();
      const keys = this.#suspects === 'all' ? warming.recent() : this.#suspects;
      this.#suspects = new Set();
      let searched = 0;
      for (const key16 of keys) {
        if (++searched % SEARCH_STEP === 0) yield* sleep(clock, 0);
        if (catalogue.get(key16).length > 0 || !catalogue.has(key16)) continue;
        if (!warming.isLikely(key16, demand.now())) continue;
        try {
          yield* wait(replicas.sweep(key16));
        } catch (error) {
          log.debug('a purged response was not read', { code: codeOf(error) });
        }
      }
      yield* sleep(clock, REST_FACTOR * (clock.monotonic() - startedAt));
    }
    this.#isSearching = false;
  }

  #lost(loss: Loss): void {
    const { queued } = this.#deps.utility.warming;
    const { key16 } = loss;
    const earlier = this.#losses.get(key16);
    if (this.#losses.size >= WAITING_MAX || (!earlier && queued.has(key16))) return;
    if (this.#losses.size === 0) this.#context.schedule(SETTLE_MS, { type: 'choose' });
    const variants = [...new Set([...(earlier?.variants ?? []), ...loss.variants])];
    this.#losses.set(key16, { ...loss, variants });
    queued.add(key16);
  }

  #takeLosses(): Map<Key16, Loss> {
    const losses = this.#losses;
    this.#losses = new Map();
    for (const key16 of losses.keys()) this.#deps.utility.warming.queued.delete(key16);
    return losses;
  }

  #choose(): void {
    const { demand } = this.#deps;
    const { warming } = this.#deps.utility;
    const losses = this.#takeLosses();
    const candidates = [...losses.values()].map((loss) => [loss.key16, this.#extentOf(loss)] as const);
    const chosen = warming
      .choose('purge', new Map(candidates), demand.now())
      .slice(0, Math.max(0, WAITING_MAX - warming.queued.size))
      .map((order) => [order, losses.get(order.key16)!] as const);
    for (const [id, site] of this.#sites) if (site.isDone) this.#sites.delete(id);
    for (const [id, ofSite] of Map.groupBy(chosen, ([, loss]) => loss.site)) {
      const site = this.#sites.getOrInsertComputed(id, () => new SiteWarming(id, this.#deps, this.#context));
      site.add(ofSite);
    }
  }

  /** Returns how far clients read into a sliced file, bytes, or 0 for another response. */
  #extentOf({ file, site: id }: Loss): number {
    const { demand, warmedSite } = this.#deps;
    const site = file && warmedSite(id);
    if (!file || !site) return 0;
    const isLikely = (index: number) =>
      this.#deps.utility.warming.isLikely(key16Of(sliceKey({ file, index }), site.secret), demand.now());
    let slices = 0;
    while (slices < sliceCount(file) && isLikely(slices)) slices += 1;
    return Math.max(STORED_HEAD_BYTES, slices * SLICE_BYTES);
  }
}

/** Returns undefined if a purged replica is not to be warmed. */
function lossOf(
  { demand, utility, replication, warmedSite }: WarmingDeps,
  replica: Replica,
): Loss | undefined {
  const { key, key16, variant, status } = replica;
  const site = warmedSite(replica.site);
  // Skip slices: those of the next version have other keys, and are fetched with their head.
  if (!site || sliceOf(key)) return undefined;
  const file = fileOfHead(replica);
  const lifetimeMs = status === 200 || file ? replication.repeatableMs(site, replica) : 0;
  if (lifetimeMs === 0) return undefined;
  const isWorthIt =
    lifetimeMs >= SHORT_LIFETIME_MS || utility.isExpectedWithin(key16, lifetimeMs, demand.now());
  const clientHeaders = replication.clientHeadersOf(replica);
  return isWorthIt ? { key, key16, site: site.id, variants: [variant], file, clientHeaders } : undefined;
}
