import type { LimitGauge, LimitName } from '../../protocol/core/ports/limits.ts';
import type { Log, LogFields } from '../../protocol/core/ports/log.ts';
import type { CounterName, HistogramName, Labels, Metrics } from '../../protocol/core/ports/metrics.ts';
import { Histogram } from './histogram.ts';

/** Maximum number of log lines per report. Further lines are dropped. */
const LINES_MAX = 256;

type Count = Parameters<Metrics['count']>;
type Observation = Parameters<Metrics['observe']>;
type Line = readonly [level: 'debug' | 'info' | 'warn' | 'error', message: string, fields: LogFields];

/** Counter increments, durations and log lines of a thread since its last report. */
export interface ThreadReport {
  readonly counts: readonly Count[];
  readonly observations: readonly Observation[];
  /** The highest use of each limit. */
  readonly uses: ReadonlyMap<LimitName, number>;
  readonly lines: readonly Line[];
}

/** Metrics and log of a worker thread, which the main thread collects. */
export class ThreadRecords {
  readonly #counts = new Map<string, Count>();
  readonly #durations = new Map<string, { name: HistogramName; labels: Labels; histogram: Histogram }>();
  readonly #limits = new Map<LimitName, LimitGauge>();
  #uses = new Map<LimitName, number>();
  #lines: Line[] = [];

  /** Ignores gauges. */
  readonly metrics: Metrics = {
    count: (name: CounterName, labels: Labels = {}, by = 1) => {
      const key = `${name} ${Object.values(labels).join(' ')}`;
      const entry = this.#counts.get(key);
      this.#counts.set(key, [name, labels, by + (entry?.[2] ?? 0)] as Count);
    },
    track: (name, gauge) => void this.#limits.set(name, gauge),
    recordUse: (name, value) => void this.#uses.set(name, Math.max(value, this.#uses.get(name) ?? 0)),
    gauge: () => undefined,
    observe: (name: HistogramName, seconds: number, labels: Labels = {}, times = 1) => {
      const key = `${name} ${Object.values(labels).join(' ')}`;
      if (!this.#durations.has(key)) this.#durations.set(key, { name, labels, histogram: new Histogram() });
      this.#durations.get(key)?.histogram.add(seconds, times);
    },
  };

  readonly log: Log = {
    debug: () => undefined,
    info: (message, fields) => this.#note('info', message, fields),
    warn: (message, fields) => this.#note('warn', message, fields),
    error: (message, fields) => this.#note('error', message, fields),
    child: () => this.log,
  };

  /** Returns and clears the recorded counts and lines. */
  take(): ThreadReport {
    for (const [name, { used }] of this.#limits) if (used) this.#uses.set(name, used());
    const report = {
      uses: this.#uses,
      counts: [...this.#counts.values()],
      observations: [...this.#durations.values()].flatMap(({ name, labels, histogram }) =>
        histogram.means().map(([seconds, times]) => [name, seconds, labels, times] as Observation),
      ),
      lines: this.#lines,
    };
    this.#counts.clear();
    this.#durations.clear();
    this.#uses = new Map();
    this.#lines = [];
    return report;
  }

  #note(level: Line[0], message: string, fields: LogFields = {}): void {
    if (this.#lines.length >= LINES_MAX) return;
    const plain = Object.entries(fields).map(([key, value]) => [
      key,
      value instanceof Error ? value.message : value,
    ]);
    this.#lines.push([level, message, Object.fromEntries(plain)]);
  }
}

/** Adds a thread's report to the metrics and the log of the process. */
export function publishReport(
  { counts, observations, uses, lines }: ThreadReport,
  metrics: Metrics,
  log: Log,
): void {
  for (const [name, labels, by] of counts) metrics.count(name, labels, by);
  for (const observation of observations) metrics.observe(...observation);
  for (const [name, value] of uses) metrics.recordUse?.(name, value);
  for (const [level, message, fields] of lines) log[level](message, fields);
}
