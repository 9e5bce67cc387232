import { appendFileSync, mkdirSync } from 'node:fs';
import { availableParallelism, loadavg } from 'node:os';
import { join } from 'node:path';
import { causeOf, type Disruption, type Failure } from './causes.ts';
import { Replacements } from './replacements.ts';

/** Maximum number of failures of one kind and cause that are written to disk. All of them are counted. */
const EXAMPLES_MAX = 200;

/** Failures of one kind with the same cause. */
export interface FailureCount extends Pick<Failure, 'source' | 'kind'> {
  /** Undefined if nothing explains them. */
  readonly cause: string | undefined;
  readonly first: Failure;
  count: number;
}

/** The disruptions and failures of a run. Each record is written to disk immediately. */
export class Journal {
  readonly directory: string;
  readonly disruptions: Disruption[] = [];
  readonly replacements = new Replacements();
  readonly #failures = new Map<string, FailureCount>();
  #startedAt: number | undefined;

  constructor(directory: string) {
    this.directory = directory;
    mkdirSync(directory, { recursive: true });
  }

  /** Starts the clock, once the cluster is ready. */
  begin(): void {
    this.#startedAt = performance.now();
  }

  /** Seconds since the start; 0 before it. */
  now(): number {
    return this.#startedAt === undefined ? 0 : Math.round(performance.now() - this.#startedAt) / 1000;
  }

  get failures(): FailureCount[] {
    return [...this.#failures.values()];
  }

  append(file: 'samples' | 'events' | 'errors', record: object): void {
    appendFileSync(
      join(this.directory, `${file}.jsonl`),
      `${JSON.stringify({ time: new Date(), ...record })}\n`,
    );
  }

  fail(observed: Failure, times = 1): void {
    const failure = { ...observed, load: loadPerCore() };
    const { source, kind } = failure;
    const cause = causeOf(failure, this.disruptions) ?? this.replacements.excuse(failure, times);
    const key = `${source} ${kind} ${cause}`;
    const known = this.#failures.get(key) ?? { source, kind, cause, first: failure, count: 0 };
    if (known.count < EXAMPLES_MAX) this.append('errors', { ...failure, times, cause: cause ?? null });
    known.count += times;
    this.#failures.set(key, known);
  }
}

export const loadPerCore = (): number => (loadavg()[0] ?? 0) / availableParallelism();

export const total = (failures: readonly FailureCount[]): number =>
  failures.reduce((sum, { count }) => sum + count, 0);
