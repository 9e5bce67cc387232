import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'undici';
import { quantile, rounded } from '../statistics.ts';
import { HOST } from './attacker.ts';
import { PAGE } from './origin.ts';

const NETWORKS = 4;
const THINK_MS = 2;
const MISS_EVERY = 20;
const TIMEOUT_MS = 10_000;

export interface Experience {
  /** Correct responses per second. */
  readonly rate: number;
  readonly p99Ms: number;
  readonly hitP99Ms: number;
  readonly slowestMs: number;
  /** Requests that failed or got a wrong body. */
  readonly failed: number;
}

/** Returns a quantile of the waits. If no request was completed, it returns the timeout. */
const waitMs = (waits: readonly number[], share: number): number =>
  waits.length > 0 ? rounded(quantile(waits, share), 2) : TIMEOUT_MS;

/** Ordinary clients in four networks. Each requests 10 KB, pauses for 2 ms, and repeats. One request in 20 is a miss. */
export class Visitors {
  readonly #clients: readonly Client[];
  #requests = 0;

  constructor(url: string) {
    this.#clients = Array.from(
      { length: NETWORKS },
      (_, n) =>
        new Client(url, {
          localAddress: `127.1.${n}.1`,
          connect: { rejectUnauthorized: false },
          allowH2: false,
          headersTimeout: TIMEOUT_MS,
        }),
    );
  }

  async visit(durationMs: number): Promise<Experience> {
    const all: number[] = [];
    const hits: number[] = [];
    let failed = 0;
    const end = performance.now() + durationMs;
    const browse = async (client: Client) => {
      for (let startedAt = performance.now(); startedAt < end; startedAt = performance.now()) {
        const isHit = ++this.#requests % MISS_EVERY > 0;
        const body = await client
          .request({
            method: 'GET',
            path: isHit ? '/page' : `/page/${this.#requests}`,
            headers: { host: HOST },
          })
          .then((response) => response.body.text())
          .catch(() => undefined);
        const ms = performance.now() - startedAt;
        all.push(ms);
        if (isHit) hits.push(ms);
        if (body !== PAGE) failed += 1;
        await sleep(THINK_MS);
      }
    };
    await Promise.all(this.#clients.map(browse));
    const rate = Math.round((1000 * (all.length - failed)) / durationMs);
    return {
      rate,
      p99Ms: waitMs(all, 0.99),
      hitP99Ms: waitMs(hits, 0.99),
      slowestMs: waitMs(all, 1),
      failed,
    };
  }

  async close(): Promise<void> {
    await Promise.all(this.#clients.map((client) => client.destroy()));
  }
}
