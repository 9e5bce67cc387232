import { Counter, collectDefaultMetrics, Gauge, Histogram, Registry } from 'prom-client';
import { LIMITS, type LimitGauge, type LimitName } from '../../protocol/ports/limits.ts';
import {
  type CounterName,
  type GaugeName,
  type HistogramName,
  type Labels,
  type LabelsOf,
  METRICS,
  type MetricName,
  type Metrics,
} from '../../protocol/ports/metrics.ts';

/** Maximum label combinations per metric. Further ones count as `other`, so external input cannot exhaust memory. */
const SERIES_MAX = 256;
/** Maximum length of a label value. Longer values are truncated. */
const LABEL_LENGTH_MAX = 80;

const PREFIX = 'presage_';
const OTHER = 'other';

/** Histogram buckets, which cover everything from a memory hit to a slow origin. */
const BUCKETS_SECONDS = [
  0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60,
];

/** Implements `METRICS` with prom-client. Ignores values that are not finite, on which prom-client would throw. */
export class MetricsRegistry implements Metrics {
  readonly #registry = new Registry();
  readonly #metrics = new Map<MetricName, Counter | Gauge | Histogram>();
  /** Combinations of label values seen so far, by metric. */
  readonly #series = new Map<MetricName, Set<string>>();
  readonly #limits = new Map<LimitName, LimitGauge>();

  /** With `process`, also reports the memory, CPU and event loop of the process. */
  constructor({ process = true }: { readonly process?: boolean } = {}) {
    if (process) collectDefaultMetrics({ register: this.#registry, prefix: PREFIX });
    for (const name of Object.keys(METRICS) as MetricName[]) {
      const { kind, help, labels } = METRICS[name];
      const options = { name: PREFIX + name, help, labelNames: [...labels], registers: [this.#registry] };
      this.#metrics.set(
        name,
        kind === 'counter'
          ? new Counter(options)
          : kind === 'gauge'
            ? new Gauge(options)
            : new Histogram({ ...options, buckets: BUCKETS_SECONDS }),
      );
    }
  }

  get contentType(): string {
    return this.#registry.contentType;
  }

  count(name: CounterName, labels: Labels = {}, by = 1): void {
    if (!Number.isFinite(by) || by < 0) return;
    (this.#metrics.get(name) as Counter).inc(this.#bounded(name, labels), by);
  }

  gauge(name: GaugeName, value: number, labels: Labels = {}): void {
    if (Number.isFinite(value)) (this.#metrics.get(name) as Gauge).set(this.#bounded(name, labels), value);
  }

  observe(name: HistogramName, seconds: number, labels: Labels = {}): void {
    if (!Number.isFinite(seconds)) return;
    (this.#metrics.get(name) as Histogram).observe(this.#bounded(name, labels), seconds);
  }

  track(limit: LimitName, gauge: LimitGauge): void {
    this.#limits.set(limit, gauge);
    this.gauge('limit_max', gauge.max, { limit });
    this.count('limit_rejected_total', { limit }, 0);
  }

  /** The state of all declared limits, sorted by name. */
  limits() {
    const sorted = [...this.#limits].sort(([a], [b]) => (a < b ? -1 : 1));
    return Promise.all(
      sorted.map(async ([name, { max, used }]) => {
        const rejected = await this.value('limit_rejected_total', { limit: name });
        return { name, unit: LIMITS[name].unit, max, used: used?.() ?? null, rejected };
      }),
    );
  }

  /** All metrics in the text format of Prometheus. */
  text(): Promise<string> {
    for (const [limit, { used }] of this.#limits) if (used) this.gauge('limit_used', used(), { limit });
    return this.#registry.metrics();
  }

  /** Sum of a counter over all series that have these label values. */
  async value<N extends CounterName>(name: N, labels: Partial<LabelsOf<N>> = {}): Promise<number> {
    const wanted = Object.entries(labels);
    return (await this.#valuesOf(name))
      .filter((entry) => wanted.every(([key, value]) => entry.labels[key] === value))
      .reduce((sum, entry) => sum + entry.value, 0);
  }

  /** Counts of `errors_total` by code, highest first. */
  async errors(): Promise<readonly { code: string; count: number }[]> {
    const values = await this.#valuesOf('errors_total');
    return values
      .map(({ labels, value }) => ({ code: String(labels.code), count: value }))
      .sort((a, b) => b.count - a.count);
  }

  async #valuesOf(name: CounterName) {
    return (await (this.#metrics.get(name) as Counter).get()).values;
  }

  #bounded(name: MetricName, labels: Labels): Labels {
    const cut = Object.entries(labels).map(
      ([key, value]) => [key, value.slice(0, LABEL_LENGTH_MAX)] as const,
    );
    const seen = this.#series.get(name) ?? new Set<string>();
    if (seen.size === 0) this.#series.set(name, seen);
    const series = cut.map(([, value]) => value).join('\u0000');
    if (seen.size < SERIES_MAX) seen.add(series);
    return Object.fromEntries(seen.has(series) ? cut : cut.map(([key]) => [key, OTHER]));
  }
}
