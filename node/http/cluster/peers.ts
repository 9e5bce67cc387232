import type { ReplicaStore } from '../../../actors/storage/replicas.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { type Key16, key16Of, type PopId, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import {
  fileKeyOf,
  isSizeOfHead,
  SLICE_BYTES,
  type SlicedFile,
  sliceCount,
  sliceKey,
  sliceOf,
} from '../../../protocol/core/slices.ts';
import type { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import type { Location } from '../../../protocol/placement/location.ts';
import {
  allowanceMs,
  type FetchSource,
  sourceOfMiss,
  waitsForHome,
} from '../../../protocol/placement/miss-cost.ts';
import type { SizeGuesses } from '../../../protocol/placement/size-guesses.ts';
import type { Claim } from '../../../protocol/replication/claims.ts';
import type { Audience } from '../../../protocol/sites/audience.ts';
import type { Fetchers } from '../../p2p/replication/fetchers.ts';
import type { Pull, Puller } from '../../p2p/replication/puller.ts';
import type { PeerFill } from '../cache/cluster.ts';
import { headersForFetcher } from '../fills/requests.ts';
import { FetcherCalls } from './fetcher-calls.ts';

export interface PeerFillDeps {
  readonly puller: Puller;
  readonly peers: Peers;
  readonly replicas: Pick<ReplicaStore, 'holders' | 'sizeAtHolders'>;
  readonly audience: Audience;
  readonly fetchers: Fetchers;
  readonly fetchTimes: FetchTimes;
  readonly sizeGuesses: SizeGuesses;
  readonly clock: Clock;
  readonly metrics: Metrics;
  /** Whether purges are reconciled with the peers. */
  reconciled(): boolean;
  readonly location?: Pick<Location, 'ownersOf'>;
  /** Whether a client can get a replica from its owner without this PoP storing it. */
  readonly passesThrough?: (replica: Replica) => boolean;
}

/** Attempts to find a fetcher that delivers, before a request goes to the origin. */
const FETCHER_ATTEMPTS = 2;
/** Size that is assumed for a sliced file, of which peers announce only the head, bytes. */
const SLICED_BYTES = 8 * SLICE_BYTES;
/** Size up to which a fetcher sends a body of unknown size with its offer, bytes. */
const UNKNOWN_BYTES = 256 * 1024;
/** Pause after which the source of a file's slices is chosen again, real ms. */
const ROUTE_MS = 10_000;
const ROUTES_MAX = 4_096;
/** Interval and number of the checks whether a fetcher has announced the head of a file, real ms. */
const SUPERSEDE_MS = 50;
const SUPERSEDE_CHECKS = 40;

type Options = Parameters<PeerFill['fill']>[1];
type Filled = ReturnType<PeerFill['fill']>;
/** Where the slices of a file come from. `fetcher`: no PoP has all of them yet. */
type Route = 'origin' | 'holders' | 'fetcher';

interface Miss {
  readonly key: ResourceKey;
  readonly site: Site;
  readonly options: Options;
  readonly request: Pull;
  readonly claim: Claim;
  readonly origin: FetchSource;
  /** Whether any PoP is preferred to the origin, however long it takes. */
  readonly prefersPeers: boolean;
  /** Returns the PoPs that may be asked, without those that have not replied. */
  reachable(): PopId[];
}

/**
 * Fills a miss from a PoP that stores the resource, or else from the PoP that is fetching it for the whole cluster, unless
 * the origin is faster. Slices have the fetcher of their file, which can cut them from one response.
 */
export class PeerSources implements PeerFill {
  readonly #deps: PeerFillDeps;
  readonly #calls: FetcherCalls;
  /** A download that changed its source would leave a response of the origin unread. Times are monotonic ms. */
  readonly #routes = new BoundedMap<Key16, { readonly route: Route; readonly until: number }>(ROUTES_MAX);

  constructor(deps: PeerFillDeps) {
    this.#deps = deps;
    this.#calls = new FetcherCalls(deps.metrics);
  }

  async fill({ key, key16, site }: Parameters<PeerFill['fill']>[0], options: Options): Filled {
    const { audience, fetchTimes, reconciled } = this.#deps;
    const allowed = audience.peers(site);
    if (allowed.length === 0 || !audience.allowsSelf(site)) return undefined;
    // Until purges are reconciled after a restart or partition, a peer could offer a purged response.
    if (site.cutOff === 'revalidate' && !reconciled()) return undefined;
    const isRefresh = options.use === 'younger';
    // A replica from a peer would replace the trusted one, and need the origin anyway.
    if (isRefresh && site.verify === 'origin') return undefined;
    const file = fileKeyOf(key);
    const silent = new Set<PopId>();
    const miss: Miss = {
      key,
      site,
      options,
      request: { key16, file, ...options, silent: (pop) => void silent.add(pop) },
      claim: { key16: key16Of(file, site.secret), needed: site.verify === 'two' ? 2 : 1, failed: [] },
      origin: fetchTimes.origin(site.id, site.originPrice),
      prefersPeers: site.shield === 'home' || options.use !== 'if-faster',
      reachable: () => allowed.filter((pop) => !silent.has(pop)),
    };
    // The replicas of other holders expire together with the one that is being refreshed.
    if (isRefresh) return usesFetchers(miss) ? this.#fromFetcher(miss, () => true) : undefined;
    const slice = sliceOf(key);
    return slice ? this.#slice(miss, slice.file) : this.#whole(miss);
  }

  isHeld(key16: Key16): boolean {
    const { replicas, peers } = this.#deps;
    return replicas.holders(key16, peers.connected()).length > 0;
  }

  async #whole(miss: Miss): Filled {
    const { replicas } = this.#deps;
    const owners = this.#ownersOf(miss);
    const kept = owners.length > 0 && (await this.#fromLocation(miss, owners, UNKNOWN_BYTES));
    if (kept) return kept;
    const holders = replicas.holders(miss.request.key16, miss.reachable());
    if (holders.length === 0) return this.#unheld(miss);
    const announced = replicas.sizeAtHolders(miss.request.key16) ?? 0;
    const size = isSizeOfHead(announced) ? SLICED_BYTES : announced;
    const faster = holders.filter((pop) => miss.prefersPeers || this.#beatsOrigin(pop, miss, size));
    const slower = holders.filter((pop) => !faster.includes(pop));
    const found = await this.#fromHolders(miss, faster, size);
    if (found || slower.length === 0) return found ?? this.#unheld(miss);
    return void this.#passOver(miss, slower, size);
  }

  #ownersOf({ request, site }: Miss): readonly PopId[] {
    return this.#deps.location?.ownersOf(tagOf(request.key16), site.id) ?? [];
  }

  /**
   * Asks the owner of a file in this location without consulting the catalogue, which lists only a part of a large
   * store. The PoP after it was the owner before the location grew.
   */
  async #fromLocation(miss: Miss, owners: readonly PopId[], size: number): ReturnType<Puller['pull']> {
    const { puller, peers, replicas, passesThrough } = this.#deps;
    const [owner = peers.self, former, ...others] = owners;
    const pull = pullOf(miss, size);
    const isForClient = miss.options.source === 'client' && passesThrough;
    const kept =
      owner === peers.self
        ? undefined
        : await puller.pull(isForClient ? { ...pull, passesThrough } : pull, [owner]);
    if (kept) return kept;
    const asked = [former, ...replicas.holders(pull.key16, others)];
    return this.#fromHolders(
      miss,
      miss.reachable().filter((pop) => asked.includes(pop)),
      size,
    );
  }

  /** Waits for the home PoP only if that costs little, or if the file may be large. */
  async #unheld(miss: Miss): Filled {
    if (!usesFetchers(miss)) return undefined;
    const { fetchers, fetchTimes, sizeGuesses, peers } = this.#deps;
    const size = sizeGuesses.of(miss.site.id, miss.key) ?? (isPart(miss.options) ? 0 : SLICED_BYTES);
    if (miss.prefersPeers || size >= SLICED_BYTES) return this.#fromFetcher(miss, () => true);
    const [home = peers.self] = fetchers.homesOf(miss.claim.key16, miss.reachable());
    const homeMs = home === peers.self ? 0 : fetchTimes.peer(home).roundTripMs;
    if (waitsForHome(homeMs, miss.origin, size))
      return this.#fromFetcher(miss, (pop) => this.#beatsOrigin(pop, miss, size));
    // If the file turns out to be large, the reply decides who reads on.
    void this.#claimAhead(miss);
    return undefined;
  }

  async #slice(miss: Miss, file: SlicedFile): Filled {
    const { isArriving } = miss.options;
    if (isArriving && (miss.prefersPeers || !usesFetchers(miss))) return undefined;
    const route = miss.prefersPeers ? 'fetcher' : this.#routeOf(miss, file);
    if (isArriving && route !== 'holders' && (route === 'origin' || !(await this.#isFollower(miss, file))))
      return undefined;
    const owners = this.#ownersOf(miss);
    const kept = owners.length > 0 && (await this.#fromLocation(miss, owners, SLICE_BYTES));
    if (kept) return kept;
    const holders = this.#deps.replicas.holders(miss.request.key16, miss.reachable());
    if (route === 'origin') return void this.#passOver(miss, holders, SLICE_BYTES);
    const found = await this.#fromHolders(miss, holders, SLICE_BYTES);
    return found ?? (usesFetchers(miss) ? this.#fromFetcher(miss, () => true) : undefined);
  }

  /** Until a peer has the last slice, uses the fetcher, so that the origin sends the file once. */
  #routeOf(miss: Miss, file: SlicedFile): Route {
    const { replicas, clock } = this.#deps;
    const choose = (): Route => {
      const last = key16Of(sliceKey({ file, index: sliceCount(file) - 1 }), miss.site.secret);
      const holders = replicas.holders(last, miss.reachable());
      if (holders.length === 0) return 'fetcher';
      return holders.some((pop) => this.#beatsOrigin(pop, miss, file.size)) ? 'holders' : 'origin';
    };
    const now = clock.monotonic();
    const chosen = this.#routes.get(miss.claim.key16);
    const route = chosen && chosen.until > now ? chosen.route : choose();
    this.#routes.set(miss.claim.key16, { route, until: now + ROUTE_MS });
    return route;
  }

  /** Whether another PoP fetches a file for the cluster, so that this one should stop reading its own response. */
  async #isFollower(miss: Miss, file: SlicedFile): Promise<boolean> {
    const { fetchers, clock, peers } = this.#deps;
    const late = Promise.withResolvers<undefined>();
    const cancel = clock.after(allowanceMs(miss.origin, file.size), () => late.resolve(undefined));
    const claimed = fetchers.recent(miss.claim.key16) ?? this.#claimAhead(miss);
    const chosen = await Promise.race([claimed, late.promise]).finally(cancel);
    const isFollower = chosen !== undefined && !chosen.includes(peers.self);
    if (isFollower) this.#supersede(miss, chosen, SUPERSEDE_CHECKS);
    return isFollower;
  }

  /**
   * Ends this PoP's own response, of which a paused socket would still take many MiB. Once the fetcher has the head,
   * the URL has worked twice, so it is no one-time link.
   */
  #supersede(miss: Miss, fetchers: readonly PopId[], checksLeft: number): void {
    const { replicas, clock } = this.#deps;
    if (replicas.holders(miss.claim.key16, fetchers).length > 0) miss.options.superseded?.();
    else if (checksLeft > 0) clock.after(SUPERSEDE_MS, () => this.#supersede(miss, fetchers, checksLeft - 1));
  }

  /** Claims a file without the signal of the miss, because its slices need the reply. */
  #claimAhead({ claim, reachable, options }: Miss): Promise<readonly PopId[]> {
    return this.#deps.fetchers.claim(claim, reachable(), { awaited: options.awaited });
  }

  #beatsOrigin(pop: PopId, { origin }: Miss, size: number): boolean {
    return sourceOfMiss(this.#deps.fetchTimes.peer(pop), origin, size) !== origin;
  }

  async #fromHolders(miss: Miss, holders: readonly PopId[], size: number): ReturnType<Puller['pull']> {
    return holders.length > 0 ? this.#deps.puller.pull(pullOf(miss, size), holders) : undefined;
  }

  /** Keeps holders in reserve, in case the origin fails or is much slower than expected. */
  #passOver(miss: Miss, holders: readonly PopId[], size: number): void {
    const { fetchTimes, puller } = this.#deps;
    const nearest = fetchTimes.nearest(holders);
    if (!nearest) return;
    miss.options.onSlowerPeers?.({
      afterMs: 2 * miss.origin.firstByteMs + nearest.firstByteMs,
      pull: (signal) => puller.pull({ ...pullOf(miss, size), signal }, holders),
    });
  }

  /** Returns `undefined` if this PoP is the fetcher. */
  async #fromFetcher(miss: Miss, isFaster: (pop: PopId) => boolean): Filled {
    const { fetchers, peers, puller } = this.#deps;
    const { key, site, options, claim, reachable } = miss;
    const isSlice = miss.request.file !== key;
    // Only requests for what could be stored before are left to another PoP.
    const onBehalf = (isSlice || options.maxAgeMs !== undefined) && {
      fetchOnBehalf: { key, site: site.id, headers: headersForFetcher(options.headers ?? []) },
    };
    let isUncacheable = false;
    let isOverdue = false;
    const request: Pull = {
      ...pullOf(miss, isSlice ? SLICE_BYTES : UNKNOWN_BYTES),
      ...onBehalf,
      fetching: site.id,
      refused: (code) => {
        isUncacheable ||= code === 'CONTENT_UNCACHEABLE';
        isOverdue ||= code === 'ORIGIN_TIMEOUT';
      },
    };
    let failed: readonly PopId[] = [];
    for (let attempt = 0; attempt < FETCHER_ATTEMPTS && !options.signal.aborted; attempt += 1) {
      const recent = isSlice && attempt === 0 ? fetchers.recent(claim.key16) : undefined;
      const chosen = await (recent ?? fetchers.claim({ ...claim, failed }, reachable(), request));
      if (chosen.includes(peers.self) || !chosen.some(isFaster)) break;
      const usable = reachable().filter((pop) => chosen.includes(pop));
      const caller = onBehalf ? options : { ...options, charge: undefined };
      const call = this.#calls.start(caller, usable, () => puller.pull(request, usable));
      if (!call) break;
      const obtained = await call;
      if (obtained || isUncacheable) return obtained ?? 'uncacheable';
      if (isOverdue && options.overdue?.()) break;
      failed = chosen;
    }
    return undefined;
  }
}

const usesFetchers = ({ options, site }: Miss): boolean =>
  !options.holdersOnly && (site.shield !== 'off' || options.use === 'always');

/** Whether a resource is fetched for a client that is about to request it. */
const isPart = ({ pace, use }: Options): boolean => pace !== undefined && use === 'if-faster';

/**
 * Asks for the body in the first reply, except where that would be wasted: the slices of a download are requested ahead, a
 * refresh usually has the body already, and a site that verifies replicas may refuse the offer.
 */
function pullOf({ site, request, options }: Miss, size: number): Pull {
  const isWasted = options.isBulk || options.use !== 'if-faster' || (site.verify ?? 'none') !== 'none';
  return isWasted ? request : { ...request, urgentBytes: size };
}
