import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { hash32 } from '../../protocol/core/math/rendezvous.ts';

/** The name in the test certificate. */
export const HOST = 'one.example';
/** Number of lasting resources, about 70 MiB in total. Higher ids are requested only once. */
export const RESOURCES = 4_000;
/** Lifetime of most responses. */
export const LIFETIME_SECONDS = 600;
export const FOLDERS = 997;
export const TAGS = 1_009;

const KIB = 1024;
const MIB = 1024 * KIB;
/** Each body is a slice of this buffer, so it is cheap to send and to compare. Half of it can be compressed. */
const BYTES = Buffer.concat([randomBytes(8 * MIB), Buffer.from(randomBytes(4 * MIB).toString('hex'))]);

export const pathOf = (id: number): string => `/${id % FOLDERS}/${id}`;

/** Draws a lasting resource from a Zipf distribution. */
export const popularId = (): number => Math.floor(RESOURCES ** Math.random());

export function bodyOf(id: number, version: number): Buffer {
  const [min, max] =
    id % 200 === 199 ? [256 * KIB, MIB] : id % 10 === 9 ? [16 * KIB, 128 * KIB] : [KIB, 16 * KIB];
  const start = (hash32(`${id} ${version}`) >>> 0) % (BYTES.length - MIB);
  return BYTES.subarray(start, start + min + ((hash32(`${id} size`) >>> 0) % (max - min)));
}

function cacheControlOf(id: number): string {
  if (id % 100 === 50) return 'no-store';
  return id % 10 === 3 ? 'max-age=30, stale-while-revalidate=10' : `max-age=${LIFETIME_SECONDS}`;
}

/** The origin of the soak test. The ETag of a response is its version. */
export class Site {
  readonly versions = new Uint32Array(RESOURCES);
  isDown = false;
  readonly #server = createServer({ keepAliveTimeout: 60_000 }, (request, response) =>
    this.#respond(request, response),
  );

  /** Returns the URL. */
  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  #respond(request: IncomingMessage, response: ServerResponse): void {
    if (this.isDown) {
      request.socket.destroy();
      return;
    }
    const id = Number(request.url?.split('/')[2]);
    const version = this.versions[id] ?? 0;
    const headers = {
      etag: `"${version}"`,
      'cache-control': cacheControlOf(id),
      'surrogate-key': `tag-${id % TAGS}`,
    };
    const body = bodyOf(id, version);
    if (request.headers['if-none-match'] === headers.etag) response.writeHead(304, headers).end();
    else response.writeHead(200, { ...headers, 'content-length': body.length }).end(body);
  }
}
