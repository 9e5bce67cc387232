import type { ForecasterStatus } from '../../../actors/forecasts/forecaster.ts';
import { Clocks } from '../../../node/admin/monitor/clocks.ts';
import { Incidents } from '../../../node/admin/monitor/incidents.ts';
import { Measurements } from '../../../node/admin/monitor/measurements.ts';
import { Monitor } from '../../../node/admin/monitor/monitor.ts';
import { SiteFailures } from '../../../node/admin/monitor/site-failures.ts';
import { EventHub } from '../../../node/admin/rpc/events.ts';
import { status } from '../../../node/admin/rpc/methods/status.ts';
import { PurgeTokens } from '../../../node/cluster/purge-tokens.ts';
import { loadConfig } from '../../../node/config/config.ts';
import type { OnClose } from '../../../node/daemon/pop.ts';
import { findProblems } from '../../../node/daemon/problems.ts';
import { ProxyFaults } from '../../../node/daemon/proxy-faults.ts';
import { openPurgeLog } from '../../../node/daemon/purging.ts';
import { openSignals } from '../../../node/daemon/signals.ts';
import { MetricsRegistry } from '../../../node/platform/metrics.ts';
import type { SimulatedPop } from './pop.ts';

export const CALL = { signal: new AbortController().signal };

/**
 * Opens the services that a daemon adds to its PoP and that talk to peers: the purge log, signals and the monitor.
 * Returns what the RPC methods need.
 */
export async function openServices(simulated: SimulatedPop, onClose: OnClose) {
  const { identity, world } = simulated;
  const pop = simulated.running!;
  const config = loadConfig({ env: {}, cwd: '/' });
  const metrics = new MetricsRegistry({ process: false });
  metrics.gauge('filesystem_avail_bytes', config.storage.budget);
  const startedAt = Math.floor(world.clock.now());
  const value = async (name: string, labels = {}) =>
    simulated.metrics.sum(name, Object.values<string>(labels)[0]);
  const examined = {
    ...pop,
    ...world,
    config,
    identity,
    metrics,
    incidents: new Incidents({ ...pop, clock: world.clock, metrics: { value } }),
    measurements: new Measurements(metrics),
    clocks: new Clocks(world.clock, pop.edge.witness.originClock),
    failures: new SiteFailures({ ...pop, clock: world.clock }),
    memory: simulated.machine.memory,
    origins: { problems: () => [], proxyFaults: new ProxyFaults(undefined) },
    outages: { list: () => [] },
    reloadProblems: () => [],
    tokens: new PurgeTokens(config.dataDir),
  };
  const parts = {
    ...examined,
    events: new EventHub(() => world.clock.now()),
    purgeLog: await openPurgeLog(pop, world, onClose),
    signals: await openSignals(config, pop, world),
    trainer: { status: { state: 'untrained' } as never },
    health: () => ({ ready: true, startedAt, addresses: { rpc: [] } }),
    problems: (forecaster: ForecasterStatus) => findProblems(examined, forecaster),
  };
  return { ...parts, monitor: new Monitor({ ...parts, status: async () => status.call({}, parts, CALL) }) };
}
