import type { Fetchers } from '../../../actors/replication/fetchers.ts';
import type { Puller } from '../../../actors/replication/puller.ts';
import type { ReplicaStore } from '../../../actors/storage/replicas.ts';
import { siteAllows } from '../../../protocol/charter/charter.ts';
import { key16Of, type PopId } from '../../../protocol/ids.ts';
import type { Metrics } from '../../../protocol/ports/metrics.ts';
import type { Peers } from '../../../protocol/ports/peers.ts';
import { fileKeyOf } from '../../../protocol/slices.ts';
import type { PeerFill } from '../cache/context.ts';
import { FetcherCalls } from './fetcher-calls.ts';

export interface PeerFillDeps {
  readonly puller: Puller;
  readonly peers: Peers;
  readonly replicas: ReplicaStore;
  /** This PoP's name. */
  readonly name: string;
  readonly fetchers: Fetchers;
  readonly metrics: Metrics;
  /** Whether purges are reconciled with the peers. */
  reconciled(): boolean;
  /** Whether a PoP is drained or stopping. It gets no new requests, so that its transfers can finish. */
  isAvoided(pop: PopId): boolean;
  nameOf(pop: PopId): string | undefined;
}

/** Attempts to find a fetcher that delivers, before a request goes to the origin. */
const FETCHER_ATTEMPTS = 2;

/**
 * Fills a miss from a PoP that stores the resource, or else from the PoP that is fetching it for the whole cluster. If
 * there is none, this PoP becomes the fetcher. Slices have the fetcher of their file, which can cut them from one response.
 */
export function peerFill(deps: PeerFillDeps): PeerFill {
  const { puller, peers, replicas, fetchers, name, nameOf } = deps;
  const calls = new FetcherCalls(deps.metrics);
  return {
    async fill({ key, key16, site }, options) {
      const connected = peers.connected().filter((pop) => !deps.isAvoided(pop));
      if (connected.length === 0 || !siteAllows(site, name)) return undefined;
      // Until purges are reconciled after a restart or partition, a peer could offer a purged response.
      if (site.cutOff === 'revalidate' && !deps.reconciled()) return undefined;
      const allowed = connected.filter((pop) => siteAllows(site, nameOf(pop) ?? ''));
      // The replicas of other holders expire together with the one that is being refreshed.
      const isRefresh = options.maxAgeMs !== undefined;
      // A replica from a peer would replace the trusted one, and need the origin anyway.
      if (isRefresh && site.verify === 'origin') return undefined;
      let isUncacheable = false;
      const file = fileKeyOf(key);
      const silent = new Set<PopId>();
      const request = { key16, file, ...options, silent: (pop: PopId) => void silent.add(pop) };
      const holders = isRefresh ? [] : replicas.holders(key16, allowed);
      if (holders.length > 0) {
        const found = await puller.pull(request, holders);
        if (found) return found;
      }
      if (options.holdersOnly || site.shield === 'off') return undefined;
      const isSlice = file !== key;
      const claim = { key16: key16Of(file, site.secret), needed: site.verify === 'two' ? 2 : 1 };
      const uncacheable = () => {
        isUncacheable = true;
      };
      // Only requests for what could be stored before are left to another PoP.
      const onBehalf = (isSlice || isRefresh) && { fetchOnBehalf: { key, site: site.id } };
      let failed: readonly PopId[] = [];
      for (let attempt = 0; attempt < FETCHER_ATTEMPTS && !options.signal.aborted; attempt += 1) {
        const recent = isSlice && attempt === 0 ? fetchers.recent(claim.key16) : undefined;
        const reachable = () => allowed.filter((pop) => !silent.has(pop));
        const chosen = recent ?? (await fetchers.claim({ ...claim, failed }, reachable(), request));
        if (chosen.includes(peers.self)) break;
        const usable = reachable().filter((pop) => chosen.includes(pop));
        const pull = () => puller.pull({ ...request, ...onBehalf, fetching: site.id, uncacheable }, usable);
        const call = calls.start(onBehalf ? options : { ...options, charge: undefined }, usable, pull);
        if (!call) break;
        const obtained = await call;
        if (obtained || isUncacheable) return obtained ?? 'uncacheable';
        failed = chosen;
      }
      return undefined;
    },
  };
}
