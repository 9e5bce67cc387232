import type { ReplicaStore } from '../../../actors/services/storage/replicas.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Key16, PopId, ResourceKey } from '../../../protocol/core/ids.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { isSizeOfHead, SLICE_BYTES, type SlicedFile, sliceOf } from '../../../protocol/core/slices.ts';
import type { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import type { Location } from '../../../protocol/placement/location.ts';
import { type FetchSource, sourceOfMiss } from '../../../protocol/placement/miss-cost.ts';
import type { Audience } from '../../../protocol/sites/audience.ts';
import { effectiveRulesOfKey } from '../../../protocol/sites/effective-rules.ts';
import { routeOf } from '../../../protocol/sites/routes.ts';
import type { Pull, Puller } from '../../p2p/replication/puller.ts';
import type { PeerFill } from '../cache/cluster.ts';

export interface PeerFillDeps {
  readonly puller: Puller;
  readonly peers: Peers;
  readonly replicas: Pick<ReplicaStore, 'holders' | 'sizeAtHolders'>;
  readonly audience: Audience;
  readonly fetchTimes: FetchTimes;
  /** Whether purges are reconciled with the peers. */
  reconciled(): boolean;
  readonly location?: Pick<Location, 'ownersOf'>;
  /** Whether a client can get a replica from its owner without this PoP storing it. */
  readonly passesThrough?: (replica: Replica) => boolean;
}

/** Size that is assumed for a sliced file, of which peers announce only the head, bytes. */
const SLICED_BYTES = 8 * SLICE_BYTES;
/** Size up to which an owner sends a body of unknown size with its offer, bytes. */
const UNKNOWN_BYTES = 256 * 1024;

type Options = Parameters<PeerFill['fill']>[1];
type Filled = ReturnType<PeerFill['fill']>;

interface Miss {
  readonly key: ResourceKey;
  readonly site: Site;
  readonly options: Options;
  readonly request: Pull;
  readonly origin: FetchSource;
  /** Whether any PoP is preferred to the origin, however long it takes. */
  readonly prefersPeers: boolean;
  /** Returns the PoPs that may be asked, without those that have not replied. */
  reachable(): PopId[];
}

/** Fills a miss by hash from a PoP that stores the resource, unless the parent or the origin is faster. */
export class PeerSources implements PeerFill {
  readonly #deps: PeerFillDeps;

  constructor(deps: PeerFillDeps) {
    this.#deps = deps;
  }

  get timeoutMs(): number {
    return this.#deps.puller.watchdog.missMs;
  }

  async fill({ key, key16, site }: Parameters<PeerFill['fill']>[0], options: Options): Filled {
    const { audience, fetchTimes, reconciled } = this.#deps;
    const allowed = audience.peers(site);
    if (allowed.length === 0 || !audience.allowsSelf(site)) return undefined;
    // Until purges are reconciled after a restart or partition, a peer could offer a purged response.
    if (site.cutOff === 'revalidate' && !reconciled()) return undefined;
    const isRefresh = options.use === 'younger';
    // Refresh without peers: their replica would replace the trusted one, and need the origin's check anyway.
    if (isRefresh && site.verify === 'origin') return undefined;
    const silent = new Set<PopId>();
    const miss: Miss = {
      key,
      site,
      options,
      request: { key16, ...options, silent: (pop) => void silent.add(pop) },
      origin:
        options.otherwise ??
        fetchTimes.origin(
          routeOf({ site, effectiveRules: effectiveRulesOfKey(site, key) }),
          site.originPrice,
        ),
      prefersPeers: !options.endsAtParent && (site.shield === 'home' || options.use !== 'if-faster'),
      reachable: () => allowed.filter((pop) => !silent.has(pop)),
    };
    // Let a parent revalidate for us. A plain pull gains nothing, because all holders' replicas expire together.
    if (isRefresh) return this.#onBehalf(miss);
    const slice = sliceOf(key);
    return slice ? this.#slice(miss, slice.file) : this.#whole(miss);
  }

  isHeld(key16: Key16, announcedSize?: number): boolean {
    if (announcedSize !== undefined && this.#deps.replicas.sizeAtHolders(key16) !== announcedSize)
      return false;
    return this.holdersOf(key16).length > 0;
  }

  holdersOf(key16: Key16): readonly PopId[] {
    return this.#deps.replicas.holders(key16, this.#deps.peers.connected());
  }

  async #whole(miss: Miss): Filled {
    const { replicas } = this.#deps;
    const owners = this.#ownersOf(miss);
    const kept = owners.length > 0 && (await this.#fromLocation(miss, owners, UNKNOWN_BYTES));
    if (kept) return kept;
    const holders = replicas.holders(miss.request.key16, miss.reachable());
    if (holders.length === 0) return undefined;
    const announced = replicas.sizeAtHolders(miss.request.key16) ?? 0;
    const size = isSizeOfHead(announced) ? SLICED_BYTES : announced;
    return this.#fromFaster(miss, holders, size, size);
  }

  /** Asks the holders that are faster for a whole file of `fileSize`, and keeps the others in reserve. */
  async #fromFaster(miss: Miss, holders: readonly PopId[], size: number, fileSize: number): Filled {
    const faster = holders.filter((pop) => miss.prefersPeers || this.#beatsOrigin(pop, miss, fileSize));
    const slower = holders.filter((pop) => !faster.includes(pop));
    return (await this.#fromHolders(miss, faster, size)) ?? void this.#passOver(miss, slower, size);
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

  async #slice(miss: Miss, file: SlicedFile): Filled {
    const owners = this.#ownersOf(miss);
    const kept = owners.length > 0 && (await this.#fromLocation(miss, owners, SLICE_BYTES));
    if (kept) return kept;
    const holders = this.#deps.replicas.holders(miss.request.key16, miss.reachable());
    return this.#fromFaster(miss, this.#betterThanRun(miss, holders), SLICE_BYTES, file.size);
  }

  /** A run from the parent is relayed among all that want it. A holder is better only if it is nearer, and has the end too. */
  #betterThanRun(
    { options: { lastOfRun, holdingParent } }: Miss,
    holders: readonly PopId[],
  ): readonly PopId[] {
    const { replicas, fetchTimes } = this.#deps;
    if (!lastOfRun || !holdingParent) return holders;
    const isNearer = (pop: PopId) =>
      fetchTimes.peer(pop).roundTripMs < fetchTimes.peer(holdingParent).roundTripMs;
    return replicas.holders(lastOfRun, holders.filter(isNearer));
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
    const { holdingParent, onSlowerPeers } = miss.options;
    onSlowerPeers?.({
      isLate: (response) =>
        holdingParent
          ? puller.watchdog.isParentLate(response, holdingParent)
          : puller.watchdog.isOriginLate(response, 2 * miss.origin.firstByteMs + nearest.firstByteMs),
      pull: (signal) => puller.pull({ ...pullOf(miss, size), signal }, holders),
    });
  }

  /** Lets a parent revalidate a response, and pulls the result. */
  async #onBehalf({ key, site, options, request, reachable }: Miss): Filled {
    if (!options.onBehalf) return undefined;
    const parents = options.onBehalf.parents.filter((pop) => reachable().includes(pop));
    let isUncacheable = false;
    const pull: Pull = {
      ...request,
      fetchOnBehalf: { key, site: site.id, headers: options.onBehalf.clientHeaders },
      onUncacheable: () => {
        isUncacheable = true;
      },
    };
    const needed = site.verify === 'two' ? 2 : 1;
    while (parents.length >= needed && !options.signal.aborted) {
      const obtained = await this.#deps.puller.pull(pull, parents.splice(0, needed));
      if (obtained || isUncacheable) return obtained ?? 'uncacheable';
    }
    return undefined;
  }
}

/**
 * Asks for the body in the first reply, except where that would be wasted: the slices of a download are requested ahead, a
 * refresh usually has the body already, and a site that verifies replicas may refuse the offer.
 */
function pullOf({ site, request, options }: Miss, size: number): Pull {
  const isWasted = options.isBulk || options.use !== 'if-faster' || (site.verify ?? 'none') !== 'none';
  return isWasted ? request : { ...request, urgentBytes: size };
}
