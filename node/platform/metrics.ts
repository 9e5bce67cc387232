import { Counter, collectDefaultMetrics, Gauge, Registry } from 'prom-client';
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
import { Histogram } from './histogram.ts';
import { RecentPeak } from './recent-peak.ts';

/** Maximum label combinations per metric. Further ones count as `other`, so external input cannot exhaust memory. */
const SERIES_MAX = 256;
/** The same for metrics by site. Beyond it, only the site becomes `other`, so that ratios stay correct. */
const SITE_SERIES_MAX = 2_048;
/** Maximum length of a label value. Longer values are truncated. */
const LABEL_LENGTH_MAX = 80;

const PREFIX = 'presage_';
const OTHER = 'other';

interface Series<L> {
  readonly labels: L;
  readonly value: number;
}
/** All series of a gauge, or the value of one without labels. */
type Sample<L> = number | readonly Series<L>[];
type Sampler<L> = () => Sample<L> | Promise<Sample<L>>;

/** Implements `METRICS` with prom-client. Ignores values that are not finite, on which prom-client would throw. */
export class MetricsRegistry implements Metrics {
  readonly #registry = new Registry();
  readonly #metrics = new Map<MetricName, Counter | Gauge>();
  /** Series of each histogram, by the text of their labels. */
  readonly #histograms = new Map<MetricName, Map<string, Histogram>>();
  readonly #samplers = new Map<GaugeName | CounterName, Sampler<Labels>>();
  readonly #updates: (() => void)[] = [];
  /** Combinations of label values seen so far, by metric. */
  readonly #series = new Map<MetricName, Set<string>>();
  readonly #limits = new Map<LimitName, LimitGauge>();
  readonly #peaks = new Map<LimitName, RecentPeak>();

  /** With `process`, also reports the memory, CPU and event loop of the process. */
  constructor({ process = true }: { readonly process?: boolean } = {}) {
    if (process) collectDefaultMetrics({ register: this.#registry, prefix: PREFIX });
    for (const name of Object.keys(METRICS) as MetricName[]) {
      const { kind, help, labels } = METRICS[name];
      const options = { name: PREFIX + name, help, labelNames: [...labels], registers: [this.#registry] };
      if (kind === 'histogram')
        this.#histograms.set(name, new Map(labels.length > 0 ? [] : [['', new Histogram()]]));
      else this.#metrics.set(name, kind === 'counter' ? new Counter(options) : new Gauge(options));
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

  observe(name: HistogramName, seconds: number, labels: Labels = {}, times = 1): void {
    const series = this.#histograms.get(name);
    if (!series || !Number.isFinite(seconds)) return;
    const key = labelText(this.#bounded(name, labels));
    if (!series.has(key)) series.set(key, new Histogram());
    series.get(key)?.add(seconds, times);
  }

  /** Sets the function that provides a metric when it is read. If it fails, the metric keeps its values. */
  sample<N extends GaugeName | CounterName>(name: N, read: Sampler<LabelsOf<N>>): void {
    this.#samplers.set(name, read);
  }

  /** The current series of a gauge. */
  async series<N extends GaugeName>(name: N): Promise<readonly Series<LabelsOf<N>>[]> {
    await this.#resample(name);
    return (await (this.#metrics.get(name) as Gauge).get()).values as Series<LabelsOf<N>>[];
  }

  /** Calls `update` before each read of the metrics. */
  onRead(update: () => void): void {
    this.#updates.push(update);
  }

  track(limit: LimitName, gauge: LimitGauge): void {
    this.#limits.set(limit, gauge);
    this.gauge('limit_max', gauge.max, { limit });
    this.count('limit_rejected_total', { limit }, 0);
  }

  recordUse(limit: LimitName, value: number): void {
    if (!this.#peaks.has(limit)) this.#peaks.set(limit, new RecentPeak());
    this.#peaks.get(limit)?.add(value, performance.now());
  }

  #useOf(limit: LimitName): number {
    // A limit that this thread does not use may be in use in others, which report peaks.
    return Math.round(
      this.#limits.get(limit)?.used?.() || (this.#peaks.get(limit)?.value(performance.now()) ?? 0),
    );
  }

  /** The state of all declared limits, sorted by name. */
  limits() {
    const sorted = [...this.#limits].sort(([a], [b]) => (a < b ? -1 : 1));
    return Promise.all(
      sorted.map(async ([name, { max }]) => {
        const rejected = await this.value('limit_rejected_total', { limit: name });
        return { name, unit: LIMITS[name].unit, max, used: this.#useOf(name), rejected };
      }),
    );
  }

  /** All metrics in the text format of Prometheus. */
  async text(): Promise<string> {
    await Promise.all([...this.#samplers.keys()].map((name) => this.#resample(name)));
    for (const update of this.#updates) update();
    for (const limit of this.#limits.keys()) this.gauge('limit_used', this.#useOf(limit), { limit });
    let text = await this.#registry.metrics();
    for (const [name, series] of this.#histograms) {
      text += `\n# HELP ${PREFIX}${name} ${METRICS[name].help}\n# TYPE ${PREFIX}${name} histogram\n`;
      for (const [labels, histogram] of series) text += histogram.text(PREFIX + name, labels);
    }
    return text;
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

  async #resample(name: GaugeName | CounterName): Promise<void> {
    const sample = await Promise.resolve()
      .then(() => this.#samplers.get(name)?.())
      .catch(() => undefined);
    if (sample === undefined) return;
    this.#metrics.get(name)?.reset();
    this.#series.delete(name);
    for (const { labels, value } of typeof sample === 'number' ? [{ labels: {}, value: sample }] : sample) {
      if (METRICS[name].kind === 'counter') this.count(name as CounterName, labels, value);
      else this.gauge(name as GaugeName, value, labels);
    }
  }

  async #valuesOf(name: CounterName) {
    for (const update of this.#updates) update();
    return (await (this.#metrics.get(name) as Counter).get()).values;
  }

  #bounded(name: MetricName, labels: Labels): Labels {
    if (this.#series.get(name)?.has(Object.values(labels).join('\u0000'))) return labels;
    const cut = Object.entries(labels).map(
      ([key, value]) => [key, value.slice(0, LABEL_LENGTH_MAX)] as const,
    );
    const seen = this.#series.get(name) ?? new Set<string>();
    if (seen.size === 0) this.#series.set(name, seen);
    const series = cut.map(([, value]) => value).join('\u0000');
    const isBySite = 'site' in labels;
    if (seen.size < (isBySite ? SITE_SERIES_MAX : SERIES_MAX)) seen.add(series);
    if (seen.has(series)) return Object.fromEntries(cut);
    return Object.fromEntries(isBySite ? [...cut, ['site', OTHER]] : cut.map(([key]) => [key, OTHER]));
  }
}

const labelText = (labels: Labels): string =>
  Object.entries(labels)
    .map(([key, value]) => `${key}="${value.replace(/["\\]/g, '\\$&').replaceAll('\n', '\\n')}"`)
    .sort()
    .join(',');
