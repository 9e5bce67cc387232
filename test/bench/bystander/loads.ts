import { setTimeout as sleep } from 'node:timers/promises';
import { pathOf } from '../large/origin.ts';
import { quantile, rounded } from '../statistics.ts';
import { HOST, KB } from '../typical/traffic.ts';
import { Browsers, inLanes, paced } from './browsers.ts';
import type { Contender } from './contenders.ts';
import type { Files } from './visitor.ts';

/** The visitor's usual files, and twice as many bytes as `storage.memory` holds. */
export const POPULAR: Files = { size: 10 * KB, count: 100 };
export const ON_DISK: Files = { size: 32 * KB, count: 4_096 };
const [SMALL_BYTES, LARGE_BYTES] = [10 * KB, 16 * KB * KB];
const PAGE_HEADERS = { accept: 'text/html', 'sec-fetch-dest': 'document' };
const FLOOD = { factor: 3, networks: 1_000, connections: 3_000, recoverySeconds: 20 };

/** The parts of `status` that a flood must not harm. */
interface Status {
  readonly peers: { readonly connected: number };
  readonly agreement: { readonly height: number };
}

/** The other work of a PoP. Each method returns when its time is over, and its requests have ended. */
export class Loads {
  /** Number of successful requests or purges, and of the others. */
  readonly counts = { done: 0, failed: 0 };
  readonly #contender: Contender;
  readonly #browsers: Browsers;
  #crowd: Browsers | undefined;
  #serial = 1e6;

  constructor(contender: Contender) {
    this.#contender = contender;
    this.#browsers = new Browsers(contender.url, { connections: 64, networks: 64, first: 2 });
  }

  /** Stores the files of the visitor. */
  async fill({ size, count }: Files): Promise<void> {
    let id = 0;
    await inLanes(
      16,
      () => id < count,
      () => this.#browsers.get(pathOf(size, id++)),
    );
  }

  readonly miss = (): Promise<void> => this.#count(this.#browsers.get(this.#newPath(SMALL_BYTES)));
  readonly file = (): Promise<void> => this.#count(this.#browsers.get(this.#newPath(LARGE_BYTES)));
  readonly page = (): Promise<void> =>
    this.#count(this.#browsers.get(`/page/${++this.#serial}.html`, PAGE_HEADERS));

  /** Purges something that is not stored, at the parent. nginx has no purges. */
  async purge(kind: 'url' | 'tag' | 'prefix'): Promise<void> {
    const name = `old/${'x'.repeat(++this.#serial % 30)}${this.#serial}/`;
    const wish = { [kind]: kind === 'tag' ? name : `https://${HOST}/${name}` };
    const purged = this.#contender.pops?.parent.rpc<{ complete: boolean }>('purge', { ...wish, wait: true });
    if (purged) await this.#count(purged.then(({ complete }) => (complete ? 200 : 0)));
  }

  most(lanes: number, seconds: number, act: () => Promise<void>): Promise<void> {
    const until = performance.now() + 1_000 * seconds;
    return inLanes(lanes, () => performance.now() < until, act);
  }

  /** Opens the connections of a flood. Its function offers three times `bestRate` in misses, and a purge each second. */
  async prepareFlood(bestRate: number, seconds: number): Promise<() => Promise<object>> {
    const crowd = new Browsers(this.#contender.url, { ...FLOOD, first: 16 });
    this.#crowd = crowd;
    await crowd.connect(pathOf(POPULAR.size, 0));
    return async () => {
      const waits = new Map<number | undefined, number[]>();
      const miss = async () => {
        const startedAt = performance.now();
        const status = await crowd.get(this.#newPath(SMALL_BYTES));
        const alike = waits.get(status) ?? [];
        waits.set(status, alike);
        alike.push(performance.now() - startedAt);
      };
      const [before, startedAt] = [await this.#watch(), performance.now()];
      let disconnected = 0;
      const check = async () => {
        await this.purge('url');
        if ((await this.#watch())?.peers.connected === 0) disconnected += 1;
      };
      await Promise.all([paced(FLOOD.factor * bestRate, seconds, miss), paced(1, seconds, check)]);
      const tookSeconds = (performance.now() - startedAt) / 1_000;
      const decisions = ((await this.#watch())?.agreement.height ?? 0) - (before?.agreement.height ?? 0);
      const [served = [], refused = [], failed = [], unsent = []] = [200, 503, 0, undefined].map((status) =>
        waits.get(status),
      );
      await sleep(1_000 * Math.max(0, seconds + FLOOD.recoverySeconds - tookSeconds));
      const row = {
        ofBest: rounded(served.length / tookSeconds / bestRate, 2),
        served: served.length,
        servedP99: rounded(quantile(served, 0.99), 0),
        refused: refused.length,
        refusedP99: rounded(quantile(refused, 0.99), 0),
        cut: failed.length,
        unsent: unsent.length,
        decisions,
        disconnected,
      };
      waits.clear();
      await paced(100, 2, miss);
      const later = waits.get(200) ?? [];
      return { ...row, laterServed: later.length / 200, laterP99: rounded(quantile(later, 0.99), 0) };
    };
  }

  async close(): Promise<void> {
    await Promise.all([this.#browsers.close(), this.#crowd?.close()]);
  }

  #watch(): Promise<Status> | undefined {
    return this.#contender.pops?.parent.rpc<Status>('status');
  }

  #newPath(size: number): string {
    return pathOf(size, ++this.#serial);
  }

  async #count(status: Promise<number | undefined>): Promise<void> {
    this.counts[(await status) === 200 ? 'done' : 'failed'] += 1;
  }
}
