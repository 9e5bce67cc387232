import { isHttpChallengeName } from '../../protocol/certificates/challenges.ts';
import { declareLimit } from '../../protocol/core/ports/metrics.ts';
import { atMost, sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { printProblem } from '../../protocol/core/problems.ts';
import type { Identity } from '../cluster/identity.ts';
import { type Config, type Explained, isDefault } from '../config/config.ts';
import { printEndpoint } from '../config/units.ts';
import { createDnsServer, type DnsServer, TCP_DEFAULTS } from '../dns/server/server.ts';
import { DnsThreads, type DnsThreadsOptions } from '../dns/server/threads.ts';
import type { ZoneConfig } from '../dns/zones/zone.ts';
import { canSharePorts } from '../http/threads/addresses.ts';
import { openGeoip } from '../platform/geoip.ts';
import type { KeptSockets } from './kept-sockets.ts';
import { isPortTaken } from './listen-error.ts';
import type { OnClose, Pop } from './pop.ts';

/** Longest wait for the first round of health checks, real ms. Many PoPs may be unreachable. */
const FIRST_CHECKS_MS = 5_000;
const CHECKED_MS = 50;
/** Interval at which the name servers of the zones follow the cluster, real ms. */
const SERVERS_MS = 2_000;

/** Longest wait for the first peer, real ms. After that, the server starts without one. */
const FIRST_PEER_MS = 2_000;
/** Longest wait for the router at the start, real ms. */
const FIRST_TABLE_MS = 60_000;
/** Interval at which a changed routing table is sent to the threads, ms. */
const TABLE_MS = 500;

/** The parts of the daemon that the DNS server needs. */
export interface DnsDeps
  extends Pick<
    Pop,
    | 'operator'
    | 'geography'
    | 'sites'
    | 'zones'
    | 'store'
    | 'table'
    | 'routing'
    | 'network'
    | 'peers'
    | 'actors'
  > {
  readonly config: Config;
  readonly explained: Explained;
  readonly identity: Identity;
  readonly sockets: KeptSockets;
  readonly world: World;
}

/** Serves DNS, if configured. Returns the addresses as `HOST:PORT`, separated by commas. */
export async function openDns(daemon: DnsDeps, onClose: OnClose): Promise<string | undefined> {
  const { listen } = daemon.config.dns;
  const wanted = listen.flatMap((one) => (['udp', 'tcp'] as const).map((protocol) => ({ ...one, protocol })));
  // A port that is taken fails again below, where that is handled.
  const kept = await daemon.sockets.take('dns', wanted).catch(() => []);
  daemon.sockets.retain('dns', kept);
  const server = listen.length > 0 ? await createServer(daemon, onClose) : undefined;
  followGeoDatabase(daemon, server, onClose);
  if (!server) return undefined;
  onClose('dns', () => server.close());
  const addresses: string[] = [];
  for (const [at, { host, port }] of listen.entries()) {
    const pair = { udp: kept[2 * at], tcp: kept[2 * at + 1] };
    const { address } = await server.listen(host, port, pair).catch((error: unknown) => {
      // Multicast DNS takes the default port on most desktop computers.
      if (!isDefault(daemon.explained, 'dns.listen') || !isPortTaken(error)) throw error;
      daemon.world.log.warn(
        `dns: port ${port} is taken, using a free one; set dns.listen (--dns) to choose it`,
      );
      return server.listen(host, 0);
    });
    addresses.push(printEndpoint(address));
  }
  return addresses.join(',');
}

/** Creates the DNS server and waits for the first health checks. The server does not listen yet. */
async function createServer(daemon: DnsDeps, onClose: OnClose): Promise<DnsServer> {
  const { identity, operator, geography, sites, zones, store } = daemon;
  const { clock, random, log, metrics } = daemon.world;
  const threads = await threadsOf(daemon);
  const options = { zones: zones.zones, nsid: identity.name, rateLimit: declareLimits(daemon, threads) };
  const server =
    threads > 1
      ? await openThreads(daemon, { ...options, threads }, onClose)
      : createDnsServer(options, {
          clock,
          log,
          metrics,
          random,
          table: daemon.table,
          regionOf: (address, prefixLength) => geography.locate(address, prefixLength),
          siteOfName: (name, listed) => sites.ofHost(name, listed)?.id,
        });
  for (const { name, keys } of zones.zones)
    if (keys) log.info('dns: zone is signed', { zone: name, keys: keys.length });
  reportZoneProblems(daemon);
  const answerTexts = () =>
    store.texts.watch(async ({ name, value, expiresAt }) => {
      if (isHttpChallengeName(name)) return;
      await server
        .setText(name, value, expiresAt)
        .catch((error: unknown) => log.warn('dns: short-lived record could not be set', { error }));
    });
  let unwatch = answerTexts();
  const renew = async () => {
    await reloadZones(daemon, server);
    // Set all TXT records again, because some may belong to a zone that was just added.
    unwatch();
    unwatch = answerTexts();
  };
  process.on('SIGHUP', renew);
  const unwatchCharters = operator.charters.watch(renew);
  onClose('zones', () => {
    process.off('SIGHUP', renew);
    unwatchCharters();
    unwatch();
  });
  await waitForPeer(daemon);
  // The first answer must already know the peers and their health.
  const latest = clock.monotonic() + FIRST_CHECKS_MS;
  await daemon.actors.router.ask<void>((reply) => ({ type: 'rebuild', reply }), FIRST_TABLE_MS);
  while (daemon.routing.current.isChecking && clock.monotonic() < latest) await sleep(clock, CHECKED_MS);
  followNameServers(daemon, server, onClose);
  if (server instanceof DnsThreads) server.swap(daemon.table());
  return server;
}

async function threadsOf({ config: { dns }, world }: DnsDeps): Promise<number> {
  if (dns.threads === 1 || (await canSharePorts())) return dns.threads;
  world.log.warn('dns.threads is ignored, because this system cannot share a port among threads');
  return 1;
}

/** Shows the limits in `status`, which worker threads cannot do. Returns the rate limit of one thread. */
function declareLimits({ config: { dns }, world: { metrics } }: DnsDeps, threads: number) {
  declareLimit(metrics, 'dns.responses', { max: dns.rateLimit });
  declareLimit(metrics, 'dns.connections', { max: TCP_DEFAULTS.connections });
  // By varying the source port, an attacker reaches all threads.
  const perThread = Math.ceil(dns.rateLimit / threads);
  return { answersPerSecond: perThread, errorsPerSecond: perThread };
}

/** Waits up to `FIRST_PEER_MS` for a peer. Without peers, this PoP would route all regions to itself. */
async function waitForPeer({ config, network, peers, world }: DnsDeps): Promise<void> {
  const expected = config.p2p.bootstrap.length > 0 || (network?.known().length ?? 0) > 0;
  if (!network || !expected || peers.connected().length > 0) return;
  const { promise, resolve } = Promise.withResolvers<void>();
  const unwatch = peers.watch((_, up) => up && resolve());
  await atMost(world.clock, FIRST_PEER_MS, promise);
  unwatch();
}

function reportZoneProblems({ world, zones }: Pick<DnsDeps, 'world' | 'zones'>): void {
  for (const problem of zones.problems) {
    world.metrics.count('errors_total', { code: 'CONFIG_INVALID' });
    world.log.warn(`dns: ${printProblem(problem)}`);
  }
}

/** Reloads the zones. Keeps the previous ones if their directory or a key cannot be read. */
async function reloadZones({ world, zones, routing }: DnsDeps, server: DnsServer): Promise<void> {
  const { log } = world;
  try {
    await zones.renew();
    server.setZones(withNameServers({ zones, routing }));
    reportZoneProblems({ world, zones });
    log.info('dns: zones reloaded', { problems: zones.problems.length });
  } catch (error) {
    log.error('dns: zones could not be reloaded; keeping the previous ones', { error });
  }
}

/** Starts the DNS worker threads, and sends them each new routing table and charter. */
async function openThreads(
  daemon: DnsDeps,
  options: DnsThreadsOptions,
  onClose: OnClose,
): Promise<DnsThreads> {
  const { config, operator } = daemon;
  const { clock, random, log, metrics } = daemon.world;
  const threads = await DnsThreads.start(
    { ...options, geoDatabase: config.geo.database },
    {
      clock,
      log,
      metrics,
      random,
      charter: operator.charters.current(),
      holders: (key16) => daemon.table().holders(key16),
    },
  );
  threads.swap(daemon.table());
  let last = daemon.table();
  const timer = setInterval(() => {
    if (daemon.table() === last) return;
    last = daemon.table();
    threads.swap(last);
  }, TABLE_MS);
  const unwatch = operator.charters.watch((charter) => threads.setCharter(charter));
  onClose('tables of the DNS threads', () => {
    clearInterval(timer);
    unwatch();
  });
  return threads;
}

function withNameServers({ zones, routing }: Pick<DnsDeps, 'zones' | 'routing'>): ZoneConfig[] {
  const servers = routing.nameServers();
  return zones.zones.map((zone) => (zone.name === '.' ? zone : { ...zone, servers }));
}

function followNameServers(daemon: DnsDeps, server: DnsServer, onClose: OnClose): void {
  let known = '';
  const follow = () => {
    const servers = JSON.stringify(daemon.routing.nameServers());
    if (servers === known) return;
    known = servers;
    try {
      server.setZones(withNameServers(daemon));
    } catch (error) {
      daemon.world.log.error('dns: the name servers could not be listed; keeping the previous ones', {
        error,
      });
    }
  };
  follow();
  const timer = setInterval(follow, SERVERS_MS);
  onClose('name servers', () => clearInterval(timer));
}

/** Reads `geo.database` again at each SIGHUP. */
function followGeoDatabase(
  { config, geography, world }: DnsDeps,
  server: DnsServer | undefined,
  onClose: OnClose,
): void {
  const { database } = config.geo;
  if (database === undefined) return;
  const reload = async () => {
    try {
      geography.database = await openGeoip(database);
      if (server instanceof DnsThreads) server.openDatabase(database);
    } catch (error) {
      world.log.error('geo.database could not be reloaded; keeping the previous one', { error });
    }
  };
  process.on('SIGHUP', reload);
  onClose('GeoIP database', () => void process.off('SIGHUP', reload));
}
