import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import { codeOf, type PresageError } from '../../protocol/core/errors.ts';
import { siteWarnings } from '../../protocol/sites/warnings.ts';
import { EventHub } from '../admin/rpc/events.ts';
import { readName } from '../cluster/identity.ts';
import { isService, noteRun, refuseOtherPop } from '../cluster/service-identity.ts';
import { machineBytes } from '../config/cgroups.ts';
import type { Config, Explained } from '../config/config.ts';
import { systemClock } from '../platform/clock.ts';
import { tuneCompilers, tuneHeaps } from '../platform/engine.ts';
import { collectGarbage } from '../platform/garbage.ts';
import { openLog } from '../platform/log.ts';
import { MetricsRegistry } from '../platform/metrics.ts';
import { openDaemon } from './daemon.ts';
import { notifyReady, RESTART_CODE, startAgain } from './service-manager.ts';

/** Time after `http.grace` at which the process exits even if the shutdown hangs, real ms. */
const SHUTDOWN_MS = 25_000;

/**
 * Runs a PoP until SIGTERM or SIGINT. When it is ready it prints one line on standard output:
 * `ready name=… id=… http=… dns=… rpc=… p2p=…`. A second signal ends it immediately.
 *
 * @param isReloadDue whether SIGHUP has arrived since the configuration was read
 */
export async function start(config: Config, explained: Explained, isReloadDue: () => boolean): Promise<void> {
  const log = openLog({ level: config.log.level, fields: { pop: await readName(config) } });
  for (const warning of explained.warnings) log.warn(warning);
  if (isService(explained)) await refuseOtherPop(config);
  const { total } = config.memory;
  // Tuning slows the start down, so it comes first only if the start must keep a limit.
  const tuned = total === undefined ? undefined : tuneHeaps(total);
  const metrics = new MetricsRegistry();
  const events = new EventHub(() => systemClock.now());
  const ended = Promise.withResolvers<number>();
  const failed = (error: PresageError) => {
    log.error('actor restart limit reached; exiting', { error });
    ended.resolve(70);
  };
  const { pop, identity, listeners, close } = await openDaemon(config, {
    log,
    metrics,
    events,
    failed,
    restart: () => ended.resolve(RESTART_CODE),
    explained,
  });
  if (isService(explained))
    await noteRun(config).catch((error: unknown) => log.warn('the data directory was not noted', { error }));
  const warnOfSites = ({ sites }: Charter) => {
    for (const warning of siteWarnings(sites)) log.warn(warning);
  };
  warnOfSites(pop.operator.charters.current());
  pop.operator.charters.watch(warnOfSites);
  let signals = 0;
  const signalled = (signal: NodeJS.Signals) => {
    signals += 1;
    if (signals > 1) process.exit(1);
    log.info('closing', { signal });
    ended.resolve(0);
  };
  // An unhandled rejection is a bug, but no reason to stop serving clients.
  process.removeAllListeners('unhandledRejection').on('unhandledRejection', (error) => {
    metrics.count('errors_total', { code: codeOf(error) });
    log.error('unhandled promise rejection', { error });
  });
  process.on('SIGTERM', signalled).on('SIGINT', signalled);
  const fields: readonly (readonly [string, string | undefined])[] = [
    ['name', identity.name],
    ['id', identity.self],
    ['http', listeners.http],
    ['dns', listeners.dns],
    ['rpc', listeners.rpc.url ?? listeners.rpc.socket],
    ['purge', listeners.purge],
    ['p2p', pop.network?.addresses().join(',')],
  ];
  const followLoad = tuned ?? tuneHeaps(machineBytes());
  // V8 would keep the roughly 20 MB of garbage from startup as long as the PoP is idle.
  collectGarbage();
  followLoad();
  tuneCompilers();
  process.stdout.write(
    `ready ${fields.flatMap(([key, value]) => (value ? [`${key}=${value}`] : [])).join(' ')}\n`,
  );
  const tookMs = Math.round(performance.now());
  log.info('ready', { tookMs, peers: pop.peers.connected().length });
  notifyReady(log);
  // The parts that had not started yet have missed the signal.
  if (isReloadDue()) process.emit('SIGHUP', 'SIGHUP');

  const code = await ended.promise;
  setTimeout(() => process.exit(code === 0 ? 1 : code), config.http.grace + SHUTDOWN_MS).unref();
  const clean = await close();
  log.info('closed', { clean });
  if (code === RESTART_CODE && signals === 0) startAgain();
  process.exit(clean ? code : code || 1);
}
