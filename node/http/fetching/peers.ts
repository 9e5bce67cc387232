import type { Puller } from '../../../actors/replication/puller.ts';
import type { ReplicaStore } from '../../../actors/storage/replicas.ts';
import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { siteAllows } from '../../../protocol/charter/charter.ts';
import { type Key16, key16Of, type PopId } from '../../../protocol/ids.ts';
import { rendezvous } from '../../../protocol/math/rendezvous.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import type { Metrics } from '../../../protocol/ports/metrics.ts';
import type { Peers } from '../../../protocol/ports/peers.ts';
import { fileKeyOf } from '../../../protocol/slices.ts';
import type { PeerFill } from '../cache/context.ts';
import { ABANDONED } from '../cache/quotas.ts';
import { HomeCalls } from './home-calls.ts';

export interface PeerFillDeps {
  readonly puller: Puller;
  readonly peers: Peers;
  readonly replicas: ReplicaStore;
  /** This PoP's name. */
  readonly name: string;
  readonly clock: Clock;
  readonly metrics: Metrics;
  /** Whether purges are reconciled with the peers. */
  reconciled(): boolean;
  /** Whether a PoP is drained or stopping. It gets no new requests, so that its transfers can finish. */
  isAvoided(pop: PopId): boolean;
  nameOf(pop: PopId): string | undefined;
}

/** How long requests bypass the home PoP after it could not provide a resource, real ms. */
const PASS_MS = 60_000;
const PASSED_MAX = 10_000;
/** Attempts to find a home PoP that replies, before a request goes to the origin. */
const HOME_ATTEMPTS = 2;

/**
 * Fills a miss from a PoP that stores the resource, or else from its home PoP. The home PoP acts as an origin shield:
 * it fetches once for the whole cluster. Slices have the home PoP of their file, which can cut them from one response.
 */
export function peerFill(deps: PeerFillDeps): PeerFill {
  const { puller, peers, replicas, name, nameOf } = deps;
  /**
   * Resources that bypass the home PoP until this monotonic time, ms. Another attempt would cost two origin requests
   * instead of one.
   */
  const passed = new BoundedMap<Key16, number>(PASSED_MAX);
  const calls = new HomeCalls(deps.metrics);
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
      const silent = new Set<PopId>();
      const file = fileKeyOf(key);
      const request = { key16, file, ...options, silent: (pop: PopId) => void silent.add(pop) };
      const holders = isRefresh ? [] : replicas.holders(key16, allowed);
      if (holders.length > 0) {
        const found = await puller.pull(request, holders);
        if (found) return found;
      }
      if (options.holdersOnly || options.signal.aborted) return undefined;
      if (site.shield === 'off' || (passed.get(key16) ?? 0) > deps.clock.monotonic()) return undefined;
      const isUsable = (pop: PopId) => !silent.has(pop) && !puller.watchdog.skips(pop, 'fetches');
      for (let attempt = 0; attempt < HOME_ATTEMPTS; attempt += 1) {
        const homes = rendezvous(key16Of(file, site.secret), [peers.self, ...allowed.filter(isUsable)]).slice(
          0,
          site.verify === 'two' ? 2 : 1,
        );
        if (homes.includes(peers.self)) break;
        const pull = () => puller.pull({ ...request, fetchOnBehalf: { key, site: site.id } }, homes);
        const call = calls.start(options, homes, pull);
        if (!call) break;
        const obtained = await call;
        if (!obtained && homes.some((pop) => silent.has(pop))) continue;
        if (!obtained && !isRefresh && !options.isForRange && options.signal.reason !== ABANDONED)
          passed.set(key16, deps.clock.monotonic() + PASS_MS);
        return obtained;
      }
      return undefined;
    },
  };
}
