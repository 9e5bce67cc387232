import type { LimitGauge, LimitName } from '../../../protocol/core/ports/limits.ts';
import type { Log } from '../../../protocol/core/ports/log.ts';
import type { Labels, Metrics } from '../../../protocol/core/ports/metrics.ts';

/** Counters and gauges of a simulated PoP, by name and label values. They survive its crashes. */
export class SimulatedMetrics implements Metrics {
  readonly values = new Map<string, number>();

  /** The limits that the PoP has declared in its last run. */
  readonly limits = new Map<LimitName, LimitGauge>();

  /** The highest recorded use of each limit that has no gauge. */
  readonly peaks = new Map<LimitName, number>();

  recordUse(name: LimitName, value: number): void {
    this.peaks.set(name, Math.max(value, this.peaks.get(name) ?? 0));
  }

  track(name: LimitName, gauge: LimitGauge): void {
    this.limits.set(name, gauge);
  }

  /** Returns the current use of a limit, or 0 if it has no gauge. */
  used(name: LimitName): number {
    return this.limits.get(name)?.used?.() ?? 0;
  }

  count(name: string, labels: Labels = {}, by = 1): void {
    const key = keyOf(name, labels);
    this.values.set(key, (this.values.get(key) ?? 0) + by);
  }

  gauge(name: string, value: number, labels: Labels = {}): void {
    this.values.set(keyOf(name, labels), value);
  }

  observe(name: string, _seconds: number, labels: Labels = {}): void {
    this.count(name, labels);
  }

  /** Sums all series of a metric, or only those that have the label value `value`. */
  sum(name: string, value?: string): number {
    let sum = 0;
    for (const [key, counted] of this.values) {
      const [own, ...labels] = key.split(' ');
      if (own === name && (value === undefined || labels.includes(value))) sum += counted;
    }
    return sum;
  }
}

const keyOf = (name: string, labels: Labels): string => [name, ...Object.values(labels)].join(' ');

/** The latest log lines of a simulated PoP, for debugging a failed seed. */
export class RecentLog implements Log {
  readonly #lines: string[];
  readonly #at: () => number;
  readonly #most: number;

  constructor(at: () => number, most = 200, lines: string[] = []) {
    [this.#at, this.#most, this.#lines] = [at, most, lines];
  }

  get lines(): readonly string[] {
    return this.#lines;
  }

  debug(message: string, fields?: object): void {
    this.#write('debug', message, fields);
  }

  info(message: string, fields?: object): void {
    this.#write('info', message, fields);
  }

  warn(message: string, fields?: object): void {
    this.#write('warn', message, fields);
  }

  error(message: string, fields?: object): void {
    this.#write('error', message, fields);
  }

  child(): Log {
    return new RecentLog(this.#at, this.#most, this.#lines);
  }

  #write(level: string, message: string, fields: object | undefined): void {
    if (this.#most === 0) return;
    const said = fields ? ` ${JSON.stringify(fields)}` : '';
    this.#lines.push(`${Math.round(this.#at())} ${level} ${message}${said}`);
    if (this.#lines.length > this.#most) this.#lines.shift();
  }
}
