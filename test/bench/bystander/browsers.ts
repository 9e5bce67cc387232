import { setTimeout as sleep } from 'node:timers/promises';
import { createSecureContext } from 'node:tls';
import { Client } from 'undici';
import { HOST } from '../typical/traffic.ts';

const HEADERS = { host: HOST, accept: '*/*', 'accept-encoding': 'gzip, br', 'user-agent': 'Mozilla/5.0' };
const secureContext = createSecureContext({ ciphers: 'TLS_AES_128_GCM_SHA256', minVersion: 'TLSv1.3' });

/** Connections over TLS from many client networks, each with one request at a time. */
export class Browsers {
  readonly #all: readonly Client[];
  readonly #idle: Client[];

  /** The networks are those from 127.`first`.0.0/24 on. */
  constructor(
    url: string,
    { connections, networks, first }: Record<'connections' | 'networks' | 'first', number>,
  ) {
    this.#all = Array.from({ length: connections }, (_, at) => {
      const network = at % networks;
      return new Client(url, {
        localAddress: `127.${first + (network >> 8)}.${network & 255}.1`,
        allowH2: false,
        keepAliveTimeout: 55_000,
        connect: { secureContext, rejectUnauthorized: false },
      });
    });
    this.#idle = [...this.#all];
  }

  /** Returns the status once the body has arrived, 0 after a failure, or `undefined` if all connections are busy. */
  async get(path: string, headers?: Record<string, string>): Promise<number | undefined> {
    const client = this.#idle.shift();
    if (!client) return undefined;
    try {
      const { statusCode, body } = await client.request({
        method: 'GET',
        path,
        headers: { ...HEADERS, ...headers },
      });
      for await (const _ of body);
      return statusCode;
    } catch {
      return 0;
    } finally {
      this.#idle.push(client);
    }
  }

  /** Opens the connections, so that the next phase measures no handshakes. */
  async connect(path: string): Promise<void> {
    for (const _ of this.#all) await this.get(path);
  }

  async close(): Promise<void> {
    await Promise.all(this.#all.map((client) => client.destroy()));
  }
}

/** Calls `act` at a rate per second, each time at a random moment of its interval, whatever the earlier calls do. */
export async function paced(rate: number, seconds: number, act: () => Promise<unknown>): Promise<void> {
  const startedAt = performance.now();
  const open: Promise<unknown>[] = [sleep(1_000 * seconds)];
  for (let turn = 0; turn < rate * seconds; turn += 1) {
    const waitMs = startedAt + (1_000 * (turn + Math.random())) / rate - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    open.push(act());
  }
  await Promise.all(open);
}

/** Keeps `lanes` calls of `act` in progress while `goesOn` holds. */
export async function inLanes(
  lanes: number,
  goesOn: () => boolean,
  act: () => Promise<unknown>,
): Promise<void> {
  const lane = async () => {
    while (goesOn()) await act();
  };
  await Promise.all(Array.from({ length: lanes }, lane));
}
