import { type ChildProcess, fork } from 'node:child_process';
import { join } from 'node:path';
import { createOperator } from '../../integration/p2p/network/cluster.ts';
import type { Call, InForce, Pops, Purged, Reply } from './pops.ts';

/** Maximum number of PoPs per process. With more, garbage collection dominates. */
const POPS_PER_PROCESS = 15;
const PROCESSES_MIN = 2;
/** Approximate limit on the pairs of PoPs whose round trips are measured. */
const PAIRS_MAX = 400;
/** Time for the first pings and for gossipsub to build its meshes. */
const SETTLE_MS = 5_000;
const CLOSE_MS = 20_000;

/** Real PoPs, spread over several processes. */
export class Cluster {
  readonly #pops: number;
  readonly #directory: string;
  readonly #children: Child[];

  constructor(pops: number, directory: string) {
    [this.#pops, this.#directory] = [pops, directory];
    const processes = Math.max(PROCESSES_MIN, Math.ceil(pops / POPS_PER_PROCESS));
    this.#children = Array.from({ length: processes }, () => new Child());
  }

  /**
   * Starts the PoPs in order. Each dials all earlier ones, so every pair has one connection, dialed by the later PoP.
   * Only one PoP per process joins at a time, because handshakes would otherwise time out.
   */
  async open(delayOf: (pop: number) => number): Promise<void> {
    const { key } = createOperator('bench');
    const operator = key.export({ format: 'der', type: 'pkcs8' }).toString('base64');
    const bootstrap: string[] = [];
    const joining: Promise<void>[] = [];
    for (let pop = 0; pop < this.#pops; pop += 1) {
      await joining[pop - this.#children.length];
      const options = { operator, directory: this.#directory, delayMs: delayOf(pop), bootstrap };
      bootstrap.push(await this.#home(pop).ask('open', pop, options));
      joining.push(this.#home(pop).ask('joined', pop, pop));
    }
    await Promise.all(joining);
    await this.#all((child) => child.ask('together', this.#pops - 1));
    await new Promise((resolve) => setTimeout(resolve, SETTLE_MS));
  }

  /** Returns the one-way delay of the slowest pair of PoPs, ms: half of its minimum round trip. */
  async slowestPath(): Promise<number> {
    let slowest = 0;
    // Start with PoP 0, which has the slowest path.
    for (let pop = 0; pop < this.#pops && pop * (this.#pops - 1) <= PAIRS_MAX; pop += 1)
      slowest = Math.max(slowest, await this.#home(pop).ask('slowestPath', pop));
    return slowest;
  }

  purge(pop: number, path: string): Promise<Purged> {
    return this.#home(pop).ask('purge', pop, path);
  }

  /** Returns for each purge how many PoPs have applied it, and when the last one did. */
  async inForce(names: readonly string[]): Promise<InForce[]> {
    const parts = await this.#all((child) => child.ask('inForce', names));
    return names.map((_, i) => ({
      pops: parts.reduce((sum, part) => sum + part[i]!.pops, 0),
      last: Math.max(...parts.map((part) => part[i]!.last)),
    }));
  }

  async close(): Promise<void> {
    const closing = this.#all((child) => child.ask('close')).catch(() => undefined);
    await Promise.race([closing, new Promise((resolve) => setTimeout(resolve, CLOSE_MS).unref())]);
    for (const child of this.#children) child.end();
  }

  #home(pop: number): Child {
    return this.#children[pop % this.#children.length]!;
  }

  #all<T>(ask: (child: Child) => Promise<T>): Promise<T[]> {
    return Promise.all(this.#children.map(ask));
  }
}

/** A process with some of the PoPs. */
class Child {
  readonly #process: ChildProcess;
  readonly #asked = new Map<number, PromiseWithResolvers<unknown>>();
  #id = 0;
  #gone: Error | undefined;

  constructor() {
    this.#process = fork(join(import.meta.dirname, 'pops.ts'), {
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    });
    this.#process.on('message', ({ id, value, error }: Reply) => {
      const asked = this.#asked.get(id);
      this.#asked.delete(id);
      if (error === undefined) asked?.resolve(value);
      else asked?.reject(new Error(error));
    });
    this.#process.on('exit', (code, signal) => {
      this.#gone = new Error(`a process with PoPs exited: ${signal ?? code}`);
      for (const asked of this.#asked.values()) asked.reject(this.#gone);
      this.#asked.clear();
    });
    process.on('exit', this.end);
  }

  ask<M extends keyof Pops>(method: M, ...args: Parameters<Pops[M]>): ReturnType<Pops[M]> {
    const asked = Promise.withResolvers<unknown>();
    if (this.#gone) asked.reject(this.#gone);
    else {
      this.#id += 1;
      this.#asked.set(this.#id, asked);
      this.#process.send({ id: this.#id, method, args } satisfies Call);
    }
    return asked.promise as ReturnType<Pops[M]>;
  }

  readonly end = (): void => {
    process.off('exit', this.end);
    this.#process.kill('SIGKILL');
  };
}
