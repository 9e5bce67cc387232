import { createSecureContext } from 'node:tls';
import { Client } from 'undici';
import { bodyOf } from '../large/origin.ts';
import { HOST } from '../typical/traffic.ts';

/** Downloads that run at the same time at each server. */
export const LANES = 3;
/** Bytes that a player needs to start a clip. */
const START_BYTES = 2_000_000;

/** Headers of the requests. Players ask for `range`. */
export const REQUESTS = { plain: {}, range: { range: 'bytes=0-' } } as const;
export type RequestKind = keyof typeof REQUESTS;

export interface File {
  readonly path: string;
  readonly size: number;
}

/** Times from a request to the first 2 MB of its body, and to the last byte. */
export interface Waits {
  readonly startMs: number;
  readonly endMs: number;
}

const HEADERS = { host: HOST, accept: '*/*', 'accept-encoding': 'gzip, br', 'user-agent': 'Mozilla/5.0' };
const secureContext = createSecureContext({ ciphers: 'TLS_AES_128_GCM_SHA256', minVersion: 'TLSv1.3' });

/** The clients of one server: a connection over TLS for each lane, each from a network of its own. */
export class Clients {
  readonly #url: string;
  readonly #lanes: readonly Client[];

  constructor(url: string) {
    this.#url = url;
    this.#lanes = Array.from(
      { length: LANES },
      (_, lane) =>
        new Client(url, {
          localAddress: `127.1.${lane}.1`,
          allowH2: false,
          keepAliveTimeout: 55_000,
          connect: { secureContext, rejectUnauthorized: false },
        }),
    );
  }

  /** Throws unless every byte is that of the origin. */
  async download(lane: number, { path, size }: File, kind: RequestKind): Promise<Waits> {
    const startedAt = performance.now();
    const { statusCode, body } = await this.#request(lane, 'GET', path, REQUESTS[kind]);
    const fault = (what: string) => new Error(`${this.#url}${path}: status ${statusCode}, ${what}`);
    const blocks = bodyOf(path, 0, size);
    let expected: Buffer = Buffer.alloc(0);
    let [received, startMs] = [0, 0];
    for await (const piece of body as AsyncIterable<Buffer>) {
      for (let at = 0; at < piece.length;) {
        if (expected.length === 0) expected = blocks.next().value ?? expected;
        const length = Math.min(expected.length, piece.length - at);
        if (length === 0 || piece.compare(expected, 0, length, at, at + length) !== 0)
          throw fault(`wrong bytes after ${received + at}`);
        [at, expected] = [at + length, expected.subarray(length)];
      }
      received += piece.length;
      if (received >= Math.min(START_BYTES, size)) startMs ||= performance.now() - startedAt;
    }
    if (received < size) throw fault(`only ${received} bytes`);
    return { startMs, endMs: performance.now() - startedAt };
  }

  async head(lane: number, { path }: File): Promise<void> {
    await (await this.#request(lane, 'HEAD', path)).body.dump();
  }

  async close(): Promise<void> {
    await Promise.all(this.#lanes.map((client) => client.destroy()));
  }

  #request(lane: number, method: 'GET' | 'HEAD', path: string, headers = {}) {
    // Without `reset: false`, undici closes the connection after a HEAD, and the next handshake would be measured.
    return (this.#lanes[lane] as Client).request({
      method,
      path,
      headers: { ...HEADERS, ...headers },
      reset: false,
    });
  }
}

/** Calls `act` for each index below `count`, with one call at a time in each lane. */
export async function inLanes(
  count: number,
  act: (lane: number, index: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  const run = async (lane: number) => {
    while (next < count) await act(lane, next++);
  };
  await Promise.all(Array.from({ length: LANES }, (_, lane) => run(lane)));
}
