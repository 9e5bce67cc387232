import { monitorEventLoopDelay } from 'node:perf_hooks';
import { collectDefaultMetrics, type Gauge, type Registry } from 'prom-client';

/** Interval at which the lag of the event loop is measured, ms. Each measurement wakes an idle PoP. */
const LAG_SAMPLE_MS = 500;
const DAY_MS = 86_400_000;

/** Adds the memory, processor time and event loop of the process to a registry. */
export function collectProcessMetrics(register: Registry, prefix: string): void {
  // prom-client counts the interval as lag, so its own measurement is unusable at a long one.
  collectDefaultMetrics({ register, prefix, eventLoopMonitoringPrecision: DAY_MS });
  const intervals = monitorEventLoopDelay({ resolution: LAG_SAMPLE_MS });
  intervals.enable();
  const gaugeOf = (name: string) =>
    register.getSingleMetric(`${prefix}nodejs_eventloop_lag_${name}`) as Gauge;
  const setLag = (name: string, intervalNs: number) =>
    gaugeOf(`${name}_seconds`).set(
      intervals.count > 0 ? Math.max(0, intervalNs / 1e9 - LAG_SAMPLE_MS / 1000) : 0,
    );
  // This gauge is read before the others.
  const current = gaugeOf('seconds');
  const collect = () => {
    const began = performance.now();
    setImmediate(() => current.set((performance.now() - began) / 1000));
    for (const name of ['min', 'max', 'mean'] as const) setLag(name, intervals[name]);
    for (const percent of [50, 90, 99]) setLag(`p${percent}`, intervals.percentile(percent));
    gaugeOf('stddev_seconds').set(intervals.stddev / 1e9 || 0);
    intervals.reset();
  };
  Object.assign(current, { collect });
}
