import { randomInt } from 'node:crypto';
import type { ForecasterStatus } from '../../actors/forecasts/forecaster.ts';
import type { Series } from '../../forecasting/series/series.ts';
import { NetworkTrainer } from '../../forecasting/training/trainer.ts';
import { OperatorHandler } from '../../protocol/admin/operator/handler.ts';
import type { PresageError } from '../../protocol/core/errors.ts';
import type { Clock } from '../../protocol/core/ports/clock.ts';
import type { Database } from '../../protocol/core/ports/database.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Random } from '../../protocol/core/ports/random.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Problem } from '../../protocol/core/problems.ts';
import { lacksOf, printProblem } from '../../protocol/core/problems.ts';
import { Clocks } from '../admin/monitor/clocks.ts';
import { Incidents } from '../admin/monitor/incidents.ts';
import { Measurements } from '../admin/monitor/measurements.ts';
import { Monitor } from '../admin/monitor/monitor.ts';
import type { MonitorParts } from '../admin/monitor/parts.ts';
import { SiteFailures } from '../admin/monitor/site-failures.ts';
import type { EventHub } from '../admin/rpc/events.ts';
import { ASK_MS, bindMethods, type RpcMethod } from '../admin/rpc/methods/method.ts';
import { METHODS, type MethodNeeds } from '../admin/rpc/methods/methods.ts';
import { answerOperatorRpc } from '../admin/rpc/operator-rpc.ts';
import { createRpc, type RpcServer } from '../admin/rpc/server.ts';
import type { ClusterDocuments } from '../cluster/documents.ts';
import { type Identity, loadIdentity } from '../cluster/identity.ts';
import { PurgeTokens } from '../cluster/purge-tokens.ts';
import { type Config, type Endpoint, type Explained, isDefault } from '../config/config.ts';
import { openFilesLimit } from '../config/files-limit.ts';
import { startPlanner, startTrainingThread } from '../forecasting/threads.ts';
import { LogDemand } from '../http/demand.ts';
import { writeCertificate } from '../http/transfer/certificate.ts';
import { demandClock, systemClock } from '../platform/clock.ts';
import { bundledGeoip, openGeoip } from '../platform/geoip.ts';
import { systemIo } from '../platform/io.ts';
import { linkUse } from '../platform/link.ts';
import { realMachine } from '../platform/machine.ts';
import type { MemoryMonitor } from '../platform/memory.ts';
import type { MetricsRegistry } from '../platform/metrics.ts';
import { VERSION } from '../platform/version.ts';
import type { BlobPlace } from '../storage/blobs/chunk-file.ts';
import type { KnownPeers } from '../storage/known-peers.ts';
import { NEURAL_NETWORK, openDatabase, openStoreFiles } from '../storage/storage.ts';
import { eventLoopUtilization } from './capacity.ts';
import { acmeAuthority } from './certificates.ts';
import { openChanges } from './changes.ts';
import { keepCharterFile } from './charter-file.ts';
import { openDns } from './dns.ts';
import { announceService, followDrains } from './draining.ts';
import { watchFront } from './front.ts';
import { sampleGauges } from './gauges.ts';
import { openHistory } from './history.ts';
import { openHttp, serveUntilQuiet } from './http.ts';
import { startHttpThreads } from './http-threads.ts';
import { withoutUnbindable } from './implied-listeners.ts';
import { KeptSockets } from './kept-sockets.ts';
import { explainListenError, isPortTaken } from './listen-error.ts';
import { isOfEarlierRelease, refuseNewer } from './migrations/formats.ts';
import { migrateIndexes } from './migrations/indexes.ts';
import { formerPeers } from './migrations/peers.ts';
import { adoptStandalone } from './migrations/standalone.ts';
import { eraseTainted } from './migrations/tainted.ts';
import { checkFormat, migrate } from './migrations/upgrade.ts';
import { answerOperator } from './operator-calls.ts';
import { type Origins, openOrigins } from './origins.ts';
import { Outages } from './outages.ts';
import { type OnClose, type Platform, type Pop, startPop } from './pop.ts';
import { checkCombinations, checkOpenFiles, preflight } from './preflight.ts';
import { networkProbes } from './probes.ts';
import { blockingProblems, findProblems } from './problems.ts';
import { openPurgeApi, openPurgeLog } from './purging.ts';
import { type Phase, whyNotReady } from './readiness.ts';
import { followRenewals } from './renewal.ts';
import { type ShutdownPhase, shutdown } from './shutdown.ts';
import { openSignals } from './signals.ts';
import { followSites } from './sites.ts';
import { openSyslog } from './syslog.ts';
import { openTelemetry } from './telemetry.ts';

// Startup and graceful shutdown. No part may get work before the parts that it needs are open, or after they have
// closed. `build` opens them in order: database, identity, the PoP with its store and peers, RPC, HTTP, and DNS. Each
// registers its cleanup with `onClose`, and shutdown runs these phases in reverse.
//
// On SIGTERM, the PoP first fails its readiness check, and notifies its peers, so that their DNS avoids it. It then
// closes its listeners, and gives responses in flight `http.grace` to finish. The actors stop after that, and the
// database closes last.
//
// - Every phase has a deadline. One that fails or hangs does not prevent the later ones, but makes the exit code
//   non-zero.
// - A failed start runs the phases that were registered so far.
// - This file supplies the real clock, disk and network. `startPop` gets them as arguments, so tests can simulate them.

/** The addresses on which the daemon listens, with the ports that were actually bound. */
interface Listeners {
  /** Comma-separated URLs, if HTTP is served. */
  readonly http: string | undefined;
  /** `HOST:PORT`, if DNS is served. */
  readonly dns: string | undefined;
  readonly rpc: RpcServer;
  /** URL, if remote purges are accepted. */
  readonly purge: string | undefined;
}

export interface DaemonDeps {
  readonly log: Log;
  readonly metrics: MetricsRegistry;
  readonly events: EventHub;
  readonly explained: Explained;
  /** Called if the actors reach their restart limit. The process should then exit with a non-zero code. */
  readonly failed: (error: PresageError) => void;
  /** Called when a standalone PoP has become a member. The process should then start again. */
  readonly restart: () => void;
}

/** A running daemon with open listeners. */
export interface Daemon {
  readonly pop: Pop;
  readonly identity: Identity;
  readonly listeners: Listeners;
  /** Closes the listeners first and the database last. Returns whether every phase succeeded. */
  close(): Promise<boolean>;
}

/** Interval between checks whether a training is due, real ms. */
const CONSIDER_MS = 30_000;
/** Longest wait for the planner's series, real ms. */
const SERIES_MS = 30_000;

/** Builds a PoP from its configuration and starts it, the database first and the listeners last. */
export async function openDaemon(config: Config, deps: DaemonDeps): Promise<Daemon> {
  const { log } = deps;
  const clock = systemClock;
  const phases: ShutdownPhase[] = [];
  const close = shutdown(phases, { clock, log });
  const onClose: OnClose = (name, run, deadlineMs = 5_000) => void phases.unshift({ name, deadlineMs, run });
  try {
    return { ...(await build(config, deps, clock, onClose)), close };
  } catch (error) {
    await close();
    throw explainListenError(error, deps.explained.entries);
  }
}

async function build(wanted: Config, deps: DaemonDeps, clock: Clock, onClose: OnClose) {
  const { log, metrics, events, explained, failed } = deps;
  const startedAt = clock.now();
  const random: Random = { float: Math.random, uint32: () => randomInt(2 ** 32) };
  const demand = demandClock(clock, { offsetMs: wanted.clock.offset, speed: wanted.clock.speed });
  const world = { clock, demand, random, log, metrics, events };

  checkCombinations(wanted);
  checkOpenFiles(wanted, world);
  const sockets = await KeptSockets.open(process.env, log);
  const { config, problems: closed } = await withoutUnbindable(explained, sockets);
  await refuseNewer(config.dataDir);
  const isUpgrade = await isOfEarlierRelease(config.dataDir);
  const database = await openDatabase(config, world);
  onClose('database', () => database.close());
  const tryStart = () => preflight({ ...explained, config }, sockets, world);
  if (isUpgrade) await tryStart();
  for (const one of closed) log.error(printProblem(one));
  const format = await checkFormat(config.dataDir, database, world);
  const loaded = await loadIdentity(config, clock.now());
  if (format === 'old') await migrate(config, loaded, database, world);
  await migrateIndexes(config.dataDir, world);
  const identity = await adoptStandalone(config, loaded, database, world, tryStart);
  for (const warning of identity.membership?.warnings ?? []) log.warn(warning);
  const trainer = await NetworkTrainer.open({
    ...world,
    table: database.table(NEURAL_NETWORK),
    startTrainingThread,
  });
  const telemetry = await openTelemetry(config, identity, world, onClose);
  const origins = openOrigins(config, world, telemetry.tracer, systemIo, openFilesLimit());
  onClose('proxy', origins.proxyFaults.close);
  const reloadSecrets = () => origins.secrets.reload();
  process.on('SIGHUP', reloadSecrets);
  onClose('secrets', () => void process.off('SIGHUP', reloadSecrets));
  const operatorHandler = new OperatorHandler();
  const platform = await openPlatform(
    explained,
    identity,
    { database, trainer, operatorHandler },
    origins,
    world,
  );
  onClose('memory monitor', () => platform.memory.close());
  const pop = await startPop(config, identity, { ...world, tracer: telemetry.tracer }, platform, {
    onClose,
    failed,
  });
  void eraseTainted(pop.store, world);
  answerOperator(operatorHandler, pop, identity);
  const reread = () => void pop.operator.reread();
  process.on('SIGHUP', reread);
  onClose('charter file', () => void process.off('SIGHUP', reread));
  keepCharterFile(config, pop.operator.charters, log);
  followRenewals({ ...pop, config, identity, operatorHandler }, world, onClose);
  const charterHistory = openHistory(operatorHandler, pop, identity, world);
  const canary = openChanges(
    operatorHandler,
    { ...pop, charterHistory, proxy: origins.proxy },
    identity,
    world,
    onClose,
  );
  const siteFile = await followSites(
    explained,
    identity,
    { charters: pop.operator.charters, canary, charterHistory, rehearse: pop.rehearse, name: identity.name },
    world,
    onClose,
  );
  let httpProblems = (): readonly Problem[] => [];
  // A file that cannot be parsed fails both reloads.
  const reloadProblems = () => [
    ...closed,
    ...(siteFile?.problems.length ? siteFile.problems : httpProblems()),
  ];
  followDrains(pop, world, onClose);
  metrics.onRead(() => metrics.gauge('draining', pop.drains.of(identity.self) ? 1 : 0));
  const purgeLog = await openPurgeLog(pop, world, onClose);
  startTraining(trainer, pop, world, onClose);
  const signals = await openSignals(config, pop, world, origins.proxy);
  onClose('signals', () => signals.close());
  const { certificates } = pop;

  // Each listener and each RPC method declares which of these parts it needs.
  const parts = {
    ...pop,
    config,
    explained,
    identity,
    operatorHandler,
    canary,
    siteFile,
    charterHistory,
    async becomeMember(token: string) {
      const cluster = await (await import('./founding.ts')).becomeMember(token, config, identity);
      deps.restart();
      return cluster;
    },
    reload: () => void process.emit('SIGHUP', 'SIGHUP'),
    trainer,
    signals,
    purgeLog,
    sockets,
    outages: new Outages(origins.health, pop.sites),
    memory: platform.memory,
    tokens: new PurgeTokens(config.dataDir),
    logDemand: new LogDemand(pop),
    incidents: new Incidents({ ...pop, clock, metrics }),
    measurements: new Measurements(metrics),
    clocks: new Clocks(clock, pop.edge.witness.originClock),
    failures: new SiteFailures({ ...pop, clock }),
  };
  const addresses: { http?: string | undefined; dns?: string; rpc: string[] } = { rpc: [] };
  pop.routing.listening = addresses;
  let phase: Phase = 'starting';
  const examined = { ...parts, clock, origins, reloadProblems };
  const unready = () => whyNotReady(examined, phase);
  const health = () => ({ ready: unready() === undefined, reason: unready(), startedAt, addresses });
  const problems = (forecaster?: ForecasterStatus) => findProblems(examined, forecaster);
  const methods = openMethods({ ...parts, ...world, health, problems }, onClose);
  const rpc = await createRpc(
    { methods, events, metrics, log, health: () => ({ ...health(), lacks: lacksOf(problems()) }) },
    { dataDir: config.dataDir, listen: config.rpc.listen, version: VERSION },
  );
  onClose('rpc', () => rpc.close());
  onClose('remote rpc', answerOperatorRpc(operatorHandler, rpc.dispatcher, clock));
  addresses.rpc.push(rpc.socket, ...(rpc.url === undefined ? [] : [rpc.url]));
  pop.edge.recorder = parts.outages.beside(telemetry.recorder);
  sampleGauges(metrics, parts, origins.health);
  await openSyslog(config, parts, world, onClose);
  const purge = await openPurgeApi({ ...parts, ...world }, onClose);
  pop.edge.whyNotReady = unready;
  await startHttpThreads({ ...parts, ...world }, platform.place);
  httpProblems = await openHttp(
    { ...parts, ...world },
    (http) => Object.assign(addresses, { http }),
    onClose,
  );
  watchFront({ ...parts, ...world, logDemand: new LogDemand(pop, identity.region) }, onClose);
  // DNS comes last, because it directs clients to the HTTP listener.
  const dns = await openDns({ ...parts, world }, onClose);
  if (dns) addresses.dns = dns;
  sockets.warnOfUnused();
  const { grace } = config.http;
  if (sockets.areInUse)
    onClose('long responses', () => serveUntilQuiet(pop.edge, grace, clock), grace + 5_000);
  certificates.start();
  onClose('certificates', () => certificates.stop());
  phase = 'running';
  pop.census.isBlocked = () => [...blockingProblems(examined)].length > 0;
  announceService(pop, config.http.grace, world, onClose);
  onClose('readiness', () => {
    phase = 'stopping';
  });
  if (pop.operator.charters.current().sites.length === 0)
    log.warn(
      'no site is configured: start with --origin URL, add [[sites]] to the configuration, or give a charter',
    );
  return { pop, identity, listeners: { http: addresses.http, dns, rpc, purge } };
}

/** Starts the monitor, and binds the RPC methods to it and to the other parts. */
function openMethods(
  parts: Omit<MethodNeeds & MonitorParts, 'monitor' | 'status'>,
  onClose: OnClose,
): RpcMethod[] {
  const { signal } = new AbortController();
  const monitor = new Monitor({ ...parts, status: () => METHODS.status.call({}, parts, { signal }) });
  onClose('monitor', () => monitor.close(), 2 * ASK_MS);
  return bindMethods(METHODS, { ...parts, monitor });
}

async function openPlatform(
  explained: Explained,
  identity: Identity,
  {
    database,
    trainer,
    operatorHandler,
  }: { database: Database; trainer: NetworkTrainer; operatorHandler: OperatorHandler },
  { client: origin, health, proxy, openApart }: Origins,
  { clock, random, log, metrics }: World & Pick<DaemonDeps, 'metrics'>,
): Promise<Platform & { readonly memory: MemoryMonitor; readonly place: BlobPlace }> {
  const { config } = explained;
  const files = await openStoreFiles(config, identity, { clock, log, metrics, random });
  return {
    ...files,
    database,
    origin,
    openOrigin: openApart,
    countries: config.geo.database === undefined ? undefined : await openGeoip(config.geo.database),
    bundledCountries: bundledGeoip(),
    ...(identity.membership && { probes: networkProbes(health, proxy) }),
    linkUse,
    ...realMachine(config.memory.total, { clock, metrics }),
    connect: (known, operator) =>
      connect(explained, identity, known, operator, operatorHandler, files.place, {
        log,
        metrics,
        clock,
        random,
      }),
    startPlanner,
    certificateAuthority: (deps) => acmeAuthority(config, { ...deps, proxy }),
    neuralNetwork: () => trainer.parameters,
    utilization: eventLoopUtilization(),
  };
}

function startTraining(
  trainer: NetworkTrainer,
  { actors }: Pick<Pop, 'actors'>,
  { demand }: World,
  onClose: OnClose,
): void {
  const series = () =>
    actors.forecaster.ask<readonly Series[]>((reply) => ({ type: 'training-series', reply }), SERIES_MS);
  const considering = setInterval(() => void trainer.consider(demand.now(), series), CONSIDER_MS);
  onClose('training', () => {
    clearInterval(considering);
    return trainer.close();
  });
}

async function connect(
  explained: Explained,
  identity: Identity,
  known: KnownPeers,
  operator: ClusterDocuments,
  operatorHandler: OperatorHandler,
  place: BlobPlace,
  deps: { log: Log; metrics: MetricsRegistry; clock: Clock; random: Random },
): ReturnType<Platform['connect']> {
  const { config } = explained;
  const { membership } = identity;
  if (!membership) return undefined;
  // Imported on demand: libp2p loads slowly and takes about 40 MB, and a standalone PoP does not need it.
  const { startNetwork } = await import('../p2p/network/network.ts');
  const { HttpsTransfers } = await import('../http/transfer/transfers.ts');
  let peers: Peers | undefined;
  const certificate = await writeCertificate(config.dataDir, identity.name);
  const startTransfers = (address: Endpoint | undefined) =>
    HttpsTransfers.start(
      { ...place, listen: address, certificate },
      { ...deps, roundTripMs: (pop) => peers?.roundTripMs(pop) },
    );
  const { transfer: preferred } = config.p2p;
  const transfers = await startTransfers(preferred).catch((error: unknown) => {
    if (!preferred || !isDefault(explained, 'p2p.transfer') || !isPortTaken(error)) throw error;
    deps.log.warn(
      `p2p.transfer: port ${preferred.port} is taken, using a free one; set p2p.transfer (--transfer) to choose it`,
    );
    return startTransfers({ host: preferred.host, port: 0 });
  });
  const { listen, announce } = config.p2p;
  const bootstrap = [...config.p2p.bootstrap, ...formerPeers(known.cards, membership, deps.clock.now())];
  const network = await startNetwork(
    {
      ...membership,
      listen,
      announce,
      bootstrap,
      known: known.cards,
      revocationLists: operator.revocations.lists,
      inEffect: operator.members.list,
      clones: known.clones,
      transfer: transfers,
      operatorHandler,
    },
    {
      ...deps,
      onPeerRecord: ({ certificate: { pop }, transfer }, bytes) => {
        known.put(pop, bytes);
        transfers.admit(pop, transfer);
      },
      onClones: (pop, machines) => known.putClones(pop, machines),
      onRemoved: (pop) => transfers.dismiss(pop),
      onRevocations: (list) => operator.revocations.learned(list),
    },
  ).catch(async (error: unknown) => {
    // The thread would keep the process alive after it has reported the error.
    await transfers.close();
    throw error;
  });
  peers = network.peers;
  const close = async () => {
    await Promise.all([network.close(), transfers.close()]);
  };
  return { ...network, transfers, close };
}
