import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Daemon } from '../e2e/daemon.ts';
import { parseMetrics, scrape } from '../support/prometheus-text.ts';
import type { Control } from './control.ts';
import type { Soak } from './disruptions.ts';
import { loadPerCore, total } from './journal.ts';
import { POPS } from './pops.ts';

const MIB = 2 ** 20;
/** Matches the series that count failures. */
const FAILURES =
  /^(errors|\w+_(?:failures|lost|lost_content|dropped|overflow|cut|not_stored)|(?:edge|transfers)_refused)_total(.*)/;

/** Sizes are MiB. */
export interface PopSample {
  readonly resident: number;
  /** Heaps of all threads after a garbage collection, and their buffers; undefined before the first measurement. */
  readonly heap: number | undefined;
  readonly buffers: number | undefined;
  readonly threadHeaps: readonly number[];
  readonly stored: number;
  readonly openFiles: number;
  readonly height: number;
}

/** One interval, which ends `at` seconds after the start. */
export interface Sample {
  readonly at: number;
  readonly seconds: number;
  readonly isDisrupted: boolean;
  readonly responses: number;
  readonly hits: number;
  readonly bytes: number;
  readonly clientErrors: number;
  readonly medianMs: number;
  readonly p99Ms: number;
  readonly slowestPurgeMs: number | undefined;
  readonly load: number;
  readonly controlResponses: number;
  readonly pops: readonly (PopSample | undefined)[];
}

/** Measures clients and PoPs. Adds the failures that the PoPs have counted to the journal. */
export class Sampler {
  readonly #soak: Soak;
  readonly #scraped = new WeakMap<Daemon, Map<string, number>>();
  readonly #control: Control;
  #last = { at: 0, responses: 0, hits: 0, bytes: 0, errors: 0, control: 0 };

  constructor(soak: Soak, control: Control) {
    this.#control = control;
    this.#last.control = control.responses;
    this.#soak = soak;
  }

  async take(): Promise<Sample> {
    const { journal, clients, purges } = this.#soak;
    const pops = await Promise.all(POPS.map((pop) => this.#measure(pop)));
    const last = this.#last;
    const errors = total(journal.failures.filter(({ source }) => source === 'client'));
    const now = { ...clients.totals, at: journal.now(), errors, control: this.#control.responses };
    const sample: Sample = {
      at: now.at,
      seconds: now.at - last.at,
      isDisrupted: journal.disruptions.some(({ to }) => to === undefined || to > last.at),
      responses: now.responses - last.responses,
      hits: now.hits - last.hits,
      bytes: now.bytes - last.bytes,
      clientErrors: now.errors - last.errors,
      medianMs: clients.latency.percentile(50) / 1000,
      p99Ms: clients.latency.percentile(99) / 1000,
      slowestPurgeMs: purges.durations.length > 0 ? Math.max(...purges.durations.splice(0)) : undefined,
      load: loadPerCore(),
      controlResponses: now.control - last.control,
      pops,
    };
    this.#last = now;
    clients.latency.reset();
    journal.append('samples', sample);
    return sample;
  }

  async #measure(pop: number): Promise<PopSample | undefined> {
    const { pops, journal } = this.#soak;
    if (!pops.isRunning(pop)) return undefined;
    const [daemon, since] = [pops.at(pop), journal.now()];
    const text = await scrape(daemon).catch((error) =>
      journal.fail({ source: 'operator', kind: 'scrape failed', pop, since, detail: String(error) }),
    );
    if (!text) return undefined;
    writeFileSync(join(journal.directory, `pop${pop}.prom`), text);
    const metrics = parseMetrics(text);
    this.#countFailures(pop, this.#scraped.get(daemon), metrics);
    this.#scraped.set(daemon, metrics);
    const heaps = pops.heapsOf(pop);
    const sum = (field: 'heapUsed' | 'external') =>
      heaps.reduce((bytes, heap) => bytes + heap[field], 0) / MIB || undefined;
    const value = (name: string) => metrics.get(name) ?? Number.NaN;
    return {
      resident: value('process_resident_memory_bytes') / MIB,
      heap: sum('heapUsed'),
      buffers: sum('external'),
      threadHeaps: heaps.map(({ heapUsed }) => heapUsed / MIB),
      stored: value('storage_used_bytes') / MIB,
      openFiles: value('process_open_fds'),
      height: value('agreement_height'),
    };
  }

  #countFailures(pop: number, before: Map<string, number> | undefined, metrics: Map<string, number>): void {
    for (const [series, value] of metrics) {
      const [, name, labels = ''] = FAILURES.exec(series) ?? [];
      const times = value - (before?.get(series) ?? 0);
      if (name === undefined || times <= 0) continue;
      const kind = [name, ...(labels.match(/(?<==")[^"]*/g) ?? [])].join(' ');
      this.#soak.journal.fail({ source: 'metric', kind, pop, since: this.#last.at }, times);
    }
  }
}
