import { hash } from 'node:crypto';
import type { ClientWrites } from '../../actors/invalidation/client-writes.ts';
import type { Actors } from '../../actors/supervision/actors.ts';
import { shareWithoutLifetime } from '../../protocol/admin/advice/advice.ts';
import type { SiteRecord } from '../../protocol/admin/advice/ledger.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { sliceOf } from '../../protocol/core/slices.ts';
import { COUNTED_PER_SECOND, Sampler } from '../../protocol/demand/sampler.ts';
import { variantHash, variantId } from '../../protocol/replication/catalogue/versions.ts';
import { resourceHosts } from '../../protocol/sites/resources.ts';
import type { RouteId } from '../../protocol/sites/routes.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import { type EdgeDependencies, edgeOptions } from '../http/cache/context.ts';
import { serveChildren } from '../http/cluster/parents/children.ts';
import { Parents } from '../http/cluster/parents/parents.ts';
import { PeerSources } from '../http/cluster/peers.ts';
import { removedAtPeers } from '../http/cluster/removed-at-peers.ts';
import { usualHeadersAtPeers } from '../http/cluster/usual-headers.ts';
import { demandOfEdge } from '../http/demand.ts';
import { Edge } from '../http/edge.ts';
import type { ClusterFronts } from '../http/front/cluster-fronts.ts';
import { IndexUses } from '../http/watching/uses.ts';
import type { Puller } from '../p2p/replication/puller.ts';
import { addressBytes } from '../platform/address.ts';
import type { Machine } from '../platform/machine.ts';
import { Markers } from '../storage/markers.ts';
import type { PopBase } from './pop-base.ts';

/** Time for which a response must stay fresh to be served without being stored, demand ms. Only a stored one can be revalidated. */
const FRESH_MS = 1_000;
/** Share of a site's bytes without a lifetime from which the log names it. */
const LOGGED_SHARE = 0.1;

/** Logs once for each record, which lasts an hour. It names no preset, because an application looks like a file server. */
function lifetimeLogger(log: World['log']): (site: string, record: SiteRecord) => void {
  const logged = new WeakSet<SiteRecord>();
  return (site, record) => {
    const share = shareWithoutLifetime(record);
    if (share < LOGGED_SHARE || logged.has(record)) return;
    logged.add(record);
    const figures = { site, percentOfBytes: Math.round(100 * share), requests: record.requests };
    log.info('responses without a lifetime are not stored: `presage advise` shows their paths', figures);
  };
}

/** The HTTP edge, which fetches misses from other PoPs or from the origin. */
export function createEdge(
  config: Pick<Config, 'http' | 'storage' | 'accessLog' | 'geo'>,
  { name, self, region: home }: Identity,
  pop: PopBase & {
    readonly fronts: ClusterFronts;
    readonly puller: Puller;
    readonly writes: ClientWrites;
    readonly platform: Pick<EdgeDependencies, 'origin'> & Machine;
    actors(): Actors;
  },
  world: World,
): Edge {
  const { clock, demand, random, log, metrics } = world;
  const { store, sites, names, operator, geography, peers, puller, audience } = pop;
  const { origin, memory, files, loop, yieldTurn } = pop.platform;
  const { replicas: index, blobs } = store;
  const { fetchTimes, streams } = pop;
  const { purges } = store;
  const reconciled = () => store.notices.reconciled;
  const parents = new Parents({
    ...pop,
    ...world,
    purges,
    reconciled,
    replicas: index,
    watchdog: puller.watchdog,
  });
  const sampler = new Sampler(COUNTED_PER_SECOND, () => random.float());
  const indexUses = new IndexUses(
    clock,
    () => pop.actors().watcher,
    () => pop.writes.reported(),
  );
  const logLifetimes = lifetimeLogger(log);
  const loopId = hash('sha256', self).slice(0, 16);
  const settings = { ...edgeOptions(config, name), loopId, geoDatabase: config.geo.database };
  const edge: Edge = new Edge(settings, {
    index,
    blobs,
    markers: new Markers(store.database, config.storage),
    origin,
    demand,
    clock,
    log,
    metrics,
    fetchTimes,
    yieldTurn,
    memory,
    files,
    loop,
    random,
    site: (host) => sites.ofHost(host),
    leaseIssuer: pop.fronts.own,
    written: (changes) => pop.writes.written(changes),
    hostOf: resourceHosts(() => operator.charters.current(), names),
    overflowTo: (admitted, bytes) => pop.routing.overflow.authorityFor(admitted, bytes),
    clientKey: new Uint8Array(Uint32Array.from({ length: 8 }, () => random.uint32()).buffer),
    cluster: {
      hasPeers: () => peers.connected().length > 0,
      audits: store.audits,
      usualHeaders: usualHeadersAtPeers(pop.streams, audience),
      removed: removedAtPeers({ streams: pop.streams, peers, audience, puller, catalogue: index.catalogue }),
      peers: new PeerSources({
        fetchTimes,
        puller,
        peers,
        replicas: index,
        audience,
        reconciled,
        location: pop.location,
        passesThrough: (replica) => {
          if (sliceOf(replica.key) || store.utility.eviction.admitsSecondReplica(replica.key16, demand.now()))
            return false;
          const stored = edge.parse(replica);
          return !stored.file && stored.fresh(demand.now() + FRESH_MS);
        },
      }),
      parents,
    },
    observe: (served) => {
      const now = clock.monotonic();
      pop.traffic.count(served, now);
      logLifetimes(served.site.id, pop.waits.count(served.site.id, served.count ?? 1, now, served.bytes));
      // A new replica without its first request would seem worthless, and a replica unused.
      const isCold = served.hit === 'miss' || served.hit === 'peer' || served.mirrored;
      if (isCold) pop.gains.served(served);
      else if (served.preloaded) pop.gains.preloadUsed(served);
      const count = served.weight ?? (isCold ? 1 : sampler.weigh(now));
      if (count === 0) return;
      pop.routing.requestedBy(served.clientAddress ?? '', now);
      pop.routing.meter.count(served.site.id, served.region, count, count * served.bytes);
      pop.observations.merge(demandOfEdge({ ...served, count }, names, isCold));
    },
    waits: pop.waits,
    observeSlice: (seen) => void pop.observations.push(demandOfEdge(seen, names)),
    isExpectedWithin: (key16, periodMs) => store.utility.isExpectedWithin(key16, periodMs, demand.now()),
    isUnusedReplica: (key16) => store.utility.isUnusedReplica(key16),
    isPreloaded: ({ key16, variant }) =>
      index.catalogue.kept.ownersOf(variantId(key16, variantHash(variant))).length > 0,
    hasSlices: (head, bytes) =>
      index.catalogue.storedSlices(index.catalogue.describe(head), bytes).every(Boolean),
    extentMax: () => index.catalogue.utility.extentMax,
    fetchingAhead: (key16, done) => pop.gains.fetching(key16, done),
    prefetch: (parts) => void pop.actors().replicator.tell({ type: 'parts', parts }),
    watch: (requested, served) => indexUses.served(requested, served),
    regionOf: (address) => {
      const { by, region } = geography.locate(addressBytes(address) ?? new Uint8Array());
      // A client of unknown region is probably near the PoP that it has connected to.
      return by === 'default' ? home : region;
    },
  });
  store.utility.onAnticipated = (key16) => void edge.refresher.resume(key16);
  const originFailed = (route: RouteId) => parents.times.tell(route);
  edge.children = serveChildren({
    ...edge.forChildren,
    random: world.random,
    streams,
    transfers: pop.transfers,
    sites,
    audience,
    purges,
    originFailed,
    passedOn: (slice) => store.utility.eviction.passedOn(slice, demand.now()),
    region: home,
    tracer: world.tracer,
  });
  return edge;
}
