import { randomInt } from 'node:crypto';
import { createHistogram } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'undici';
import { ONE } from '../integration/http/certificates.ts';
import type { Journal } from './journal.ts';
import { POPS } from './pops.ts';
import type { Purges } from './purges.ts';
import { type Expectation, faultOf, RANGE_START } from './response-check.ts';
import { HOST, pathOf, popularId, RESOURCES } from './site.ts';

/** Default number of concurrent clients. */
export const CLIENTS = 32;
const REQUESTS_PER_CONNECTION = 300;
const TIMEOUT_MS = 45_000;

/** Closed-loop load over TLS: each client sends its next request when it has checked the previous response. */
export class Clients {
  /** Correct responses since the start. */
  readonly totals = { responses: 0, hits: 0, bytes: 0 };
  /** Response times, µs. The sampler resets them. */
  readonly latency = createHistogram();
  /** The PoP that DNS no longer returns. Clients do not avoid a PoP for any other reason. */
  avoided: number | undefined;
  readonly #connections = new Map<Client, number>();
  readonly #urlOf: (pop: number) => string;
  readonly #purges: Pick<Purges, 'oldestAllowed'>;
  readonly #journal: Journal;
  readonly #uniqueShare: number;
  #uniqueId = RESOURCES;

  /** `uniqueShare` of the requests are for URLs that never recur. */
  constructor(
    urlOf: (pop: number) => string,
    purges: Pick<Purges, 'oldestAllowed'>,
    journal: Journal,
    uniqueShare: number,
  ) {
    this.#uniqueShare = uniqueShare;
    this.#urlOf = urlOf;
    this.#purges = purges;
    this.#journal = journal;
  }

  areConnectedTo(pop: number): boolean {
    return [...this.#connections.values()].includes(pop);
  }

  /** Runs one client. It chooses a PoP and an HTTP version for each connection. */
  async run(): Promise<never> {
    for (;;) {
      const pop = randomInt(POPS.length);
      if (pop === this.avoided) continue;
      const connection = new Client(this.#urlOf(pop), {
        allowH2: randomInt(2) === 0,
        headersTimeout: TIMEOUT_MS,
        bodyTimeout: TIMEOUT_MS,
        connect: { ca: ONE.certificate, servername: HOST, timeout: TIMEOUT_MS },
      });
      this.#connections.set(connection, pop);
      let isUsable = true;
      for (let sent = 0; isUsable && sent < REQUESTS_PER_CONNECTION && pop !== this.avoided; sent += 1)
        isUsable = await this.#request(connection, pop);
      if (isUsable && pop !== this.avoided) await abandonRequest(connection);
      await connection.destroy();
      this.#connections.delete(connection);
      if (!isUsable) await sleep(100);
    }
  }

  /** Returns false if the connection broke. */
  async #request(connection: Client, pop: number): Promise<boolean> {
    const id = Math.random() < this.#uniqueShare ? this.#uniqueId++ : popularId();
    const kind = (['range', 'conditional'] as const)[randomInt(30)] ?? 'plain';
    const expected: Expectation = { id, kind, oldest: this.#purges.oldestAllowed(pop, id) };
    const [since, startedAt] = [this.#journal.now(), performance.now()];
    const fail = (fault: string, facts: object) =>
      this.#journal.fail({
        source: 'client',
        kind: fault,
        pop,
        since,
        detail: JSON.stringify({ ...expected, ...facts }),
      });
    let cacheStatus: string | undefined;
    try {
      const { statusCode, headers, body } = await connection.request(requestFor(expected));
      cacheStatus = String(headers['cache-status']);
      const bytes = Buffer.from(await body.arrayBuffer());
      // undici does not report every HTTP/2 stream that ends early.
      if (statusCode !== 304 && bytes.length < Number(headers['content-length']))
        throw new Error('short body');
      const fault = faultOf(expected, statusCode, String(headers.etag), bytes);
      if (fault) fail(fault, { etag: headers.etag, cacheStatus });
      else this.#count(cacheStatus, bytes.length, performance.now() - startedAt);
      return true;
    } catch (error) {
      fail(cacheStatus === undefined ? 'no response' : 'body cut', { cacheStatus, error: String(error) });
      return false;
    }
  }

  #count(cacheStatus: string, bytes: number, ms: number): void {
    this.totals.responses += 1;
    this.totals.bytes += bytes;
    if (cacheStatus.includes('; hit')) this.totals.hits += 1;
    this.latency.record(Math.ceil(ms * 1000));
  }
}

const requestFor = ({ id, kind, oldest }: Expectation) => ({
  method: 'GET',
  path: pathOf(id),
  headers: {
    host: HOST,
    ...(kind === 'range' && { range: `bytes=${RANGE_START}-` }),
    ...(kind === 'conditional' && { 'if-none-match': `"${oldest}"` }),
  },
});

/** Sends a request that is probably a miss, and returns before the response, as a user who leaves a page. */
function abandonRequest(connection: Client): Promise<void> {
  connection
    .request(requestFor({ id: randomInt(RESOURCES), kind: 'plain', oldest: 0 }))
    .then(({ body }) => body.dump())
    .catch(() => undefined);
  return sleep(1);
}
