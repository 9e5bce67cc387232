import type { PopId } from '../../protocol/ids.ts';
import type { Clock } from '../../protocol/ports/clock.ts';
import type { Log } from '../../protocol/ports/log.ts';
import type { Metrics } from '../../protocol/ports/metrics.ts';
import type { Random } from '../../protocol/ports/random.ts';
import type { Identity } from '../cluster/identity.ts';
import type { Config } from '../config/config.ts';
import { type CheckTarget, ServiceChecks } from '../dns/server/health-checks.ts';
import { createDnsServer, type DnsServer } from '../dns/server/server.ts';
import { DnsThreads, type DnsThreadsOptions } from '../dns/server/threads.ts';
import type { OnClose, Pop } from './pop.ts';

/** Longest that opening the listener waits for the first round of checks, real ms: many PoPs may be out of reach. */
const FIRST_CHECKS_MS = 5_000;

/** Longest that it waits for the first peer, real ms; alone it answers all the same. */
const FIRST_PEER_MS = 2_000;
/** How often threads are sent the newest table, ms: about as often as there is one. */
const TABLE_MS = 500;

/** A PoP, and what its DNS server needs beside it. */
export interface DnsDeps extends Pop {
  readonly config: Config;
  readonly identity: Identity;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  readonly metrics: Metrics;
}

/** The DNS server of a daemon, which does not listen yet: its zones are read, and the PoPs checked that it will name. */
export async function openDns(daemon: DnsDeps, onClose: OnClose): Promise<DnsServer> {
  const { config, identity, operator, geography, sites, clock, random, log, metrics, zones, store } = daemon;
  const { threads } = config.dns;
  const options = { zones: zones.zones, nsid: identity.name };
  const server =
    threads > 1
      ? await openThreads(daemon, { ...options, threads }, onClose)
      : createDnsServer(options, {
          ...{ clock, log, metrics, random },
          table: daemon.table,
          regionOf: (address, prefixLength) => geography.locate(address, prefixLength),
          siteOfName: (name) => sites.ofHost(name)?.id,
        });
  for (const { name, keys } of zones.zones)
    if (keys) log.info('dns: answers of a zone are signed', { zone: name, keys: keys.length });
  const answerTexts = () =>
    store.texts.watch(({ name, value, expiresAt }) =>
      server
        .setText(name, value, expiresAt)
        .catch((error: unknown) => log.warn('dns: a short-lived record is not answered here', { error })),
    );
  let unwatch = answerTexts();
  const renew = async () => {
    await renewZones(daemon, server);
    // Records of a name that only the new zones contain are answered from now on.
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
  await somePeer(daemon);
  await startChecks(daemon, onClose);
  return server;
}

/** Waits until a peer is connected, for a while: who knows nobody would send the clients of all regions to itself. */
async function somePeer({ config, network, peers, clock }: DnsDeps): Promise<void> {
  const expected = config.p2p.bootstrap.length > 0 || (network?.known().length ?? 0) > 0;
  if (!network || !expected || peers.connected().length > 0) return;
  const { promise, resolve } = Promise.withResolvers<void>();
  const unwatch = peers.watch((_, up) => up && resolve());
  const cancel = clock.after(FIRST_PEER_MS, resolve);
  await promise;
  cancel();
  unwatch();
}

/** On SIGHUP and with a new charter: zones as they are now; files that are wrong are left alone. */
async function renewZones({ log, zones }: DnsDeps, server: DnsServer): Promise<void> {
  try {
    server.setZones(await zones.renew());
    log.info('dns: the zones have been read anew');
  } catch (error) {
    log.error('dns: the zones stay as they were, as they cannot be read', { error });
  }
}

/** Answers on threads of their own, which are sent every table, and each charter that comes into force. */
async function openThreads(
  daemon: DnsDeps,
  options: DnsThreadsOptions,
  onClose: OnClose,
): Promise<DnsThreads> {
  const { config, operator, clock, random, log, metrics } = daemon;
  const threads = await DnsThreads.start(
    { ...options, geoDatabase: config.geo.database },
    {
      ...{ clock, log, metrics, random, charter: operator.charters.current() },
      holders: (key16) => daemon.table().holders(key16),
    },
  );
  threads.swap(daemon.table());
  let last = daemon.table();
  const telling = setInterval(() => {
    if (daemon.table() === last) return;
    last = daemon.table();
    threads.swap(last);
  }, TABLE_MS);
  const unwatch = operator.charters.watch((charter) => threads.setCharter(charter));
  onClose('tables of the DNS threads', () => {
    clearInterval(telling);
    unwatch();
  });
  return threads;
}

async function startChecks(daemon: DnsDeps, onClose: OnClose): Promise<void> {
  const { config, identity, network, actors, clock, log, metrics } = daemon;
  const { check } = config.dns;
  const own = identity.membership?.own;
  if (check === 'off' || !own) return;
  const certificateOf = (pop: PopId): CheckTarget[] => {
    const certificate = network?.certificateOf(pop);
    return certificate ? [certificate] : [];
  };
  const checks = new ServiceChecks(
    { kind: check },
    {
      targets: () => [own, ...(network?.known() ?? []).flatMap(certificateOf)],
      checked: (answered) => void actors.router.tell({ type: 'checked', answered }),
      ...{ clock, log, metrics },
    },
  );
  onClose('service checks', () => checks.close());
  const { promise: late, resolve } = Promise.withResolvers<void>();
  const cancel = clock.after(FIRST_CHECKS_MS, resolve);
  await Promise.race([checks.start(), late]);
  cancel();
}
