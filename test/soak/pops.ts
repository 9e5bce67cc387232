import { appendFileSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { startCluster, type TestCluster } from '../e2e/cluster.ts';
import type { Daemon } from '../e2e/daemon.ts';
import { Links } from '../e2e/links.ts';
import { ONE } from '../integration/http/certificates.ts';
import { freePort } from '../support/ports.ts';
import type { Journal } from './journal.ts';

/** With four PoPs, three can still agree. PoP 0 is never disrupted, so that its memory shows leaks. */
export const POPS = [0, 1, 2, 3];
export const BUDGET_MIB = 48;
export const MEMORY_MIB = 512;
/** Like the store, the demand history must fill in the warm-up. Otherwise it evicts nothing, and its growth hides a leak. */
const HISTORY_MIB = 32;
export const addressOf = (pop: number): string => `127.0.0.${11 + pop}`;

interface Options {
  /** Temporary directory for keys and stored content. */
  readonly directory: string;
  readonly origin: string;
  /** Interval between measurements of the heaps. */
  readonly heapMs: number;
  readonly epoch: string;
}

/** The daemons of the soak test. Their logs go to disk, and their warnings and errors to the journal. */
export class Pops {
  readonly cluster: TestCluster;
  readonly links: Links;
  readonly #options: Options;
  readonly #journal: Journal;
  readonly #stopped = new WeakSet<Daemon>();

  private constructor(cluster: TestCluster, links: Links, options: Options, journal: Journal) {
    this.cluster = cluster;
    this.links = links;
    this.#options = options;
    this.#journal = journal;
    for (const pop of POPS) this.#watch(pop);
  }

  static async start(options: Options, journal: Journal): Promise<Pops> {
    const { directory, origin, heapMs, epoch } = options;
    const pem = join(directory, 'tls.pem');
    writeFileSync(pem, `${ONE.certificate}\n${ONE.key}\n`, { mode: 0o600 });
    mkdirSync(join(directory, 'heaps'));
    Object.assign(process.env, {
      NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} --expose-gc --import ${import.meta.resolve('./heap-probe.mjs')}`,
      SOAK_HEAPS: join(directory, 'heaps'),
      SOAK_HEAP_MS: heapMs,
    });
    const links = new Links();
    const port = await freePort();
    const flags = (pop: number) => [
      ...['--http', `${addressOf(pop)}:${port}`, '--http-tls-certificate', pem, '--http-tls-key', pem],
      ...['--storage-budget', `${BUDGET_MIB}MiB`, '--storage-max-object', '2MiB'],
      ...['--memory-history', `${HISTORY_MIB}MiB`, '--memory-total', `${MEMORY_MIB}MiB`],
      ...['--access-log', 'json', '--access-log-sample', '0.01'],
    ];
    const cluster = await startCluster(directory, POPS.length, {
      origin,
      links,
      flags,
      epoch,
      addresses: POPS.map(addressOf),
    });
    const pops = new Pops(cluster, links, options, journal);
    await cluster.meshed();
    return pops;
  }

  at(pop: number): Daemon {
    return this.cluster.pops[pop] as Daemon;
  }

  isRunning(pop: number): boolean {
    return !this.#stopped.has(this.at(pop));
  }

  async restart(pop: number, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.#stopped.add(this.at(pop));
    const code = await this.at(pop).stop(signal);
    if (signal === 'SIGTERM' && code !== 0) this.#exited(pop, code);
    await this.cluster.restart(pop);
    this.#watch(pop);
  }

  /** Returns the bytes that the threads of a PoP used after their last garbage collection. */
  heapsOf(pop: number): { heapUsed: number; external: number }[] {
    const directory = join(this.#options.directory, 'heaps');
    // Threads that have ended leave an old file.
    const oldest = Date.now() - 3 * this.#options.heapMs;
    return readdirSync(directory)
      .filter((name) => name.startsWith(`${this.at(pop).process.pid}-`) && name.endsWith('.json'))
      .map((name) => JSON.parse(readFileSync(join(directory, name), 'utf8')))
      .filter(({ at }) => at > oldest);
  }

  #watch(pop: number): void {
    const daemon = this.at(pop);
    const { stderr } = daemon.process;
    for (const line of daemon.log().split('\n')) if (line !== '') this.#logged(pop, line);
    // The existing listener would keep the whole log in memory.
    if (stderr)
      createInterface(stderr.removeAllListeners('data')).on('line', (line) => this.#logged(pop, line));
    daemon.process.once('exit', (code, signal) => {
      if (!this.#stopped.has(daemon)) this.#exited(pop, code ?? signal);
      this.#stopped.add(daemon);
    });
  }

  #exited(pop: number, status: number | string | null): void {
    this.#journal.fail({
      source: 'operator',
      kind: `daemon exited with ${status}`,
      pop,
      since: this.#journal.now(),
    });
  }

  #logged(pop: number, line: string): void {
    const journal = this.#journal;
    appendFileSync(join(journal.directory, `pop${pop}.log`), `${line}\n`);
    const { level, message, error, code = error?.code ?? '' } = parseLine(line);
    if (level === 'info') return;
    journal.fail({
      source: 'log',
      kind: `${level}: ${message} ${code}`.trim(),
      pop,
      since: journal.now(),
      detail: line,
    });
  }
}

function parseLine(line: string): {
  level: string;
  message: string;
  code?: string;
  error?: { code?: string };
} {
  try {
    return { ...JSON.parse(line) };
  } catch {
    return { level: 'error', message: 'output of Node.js' };
  }
}
