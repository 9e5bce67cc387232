import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { isAudit } from '../support/audits.ts';
import { freePort } from '../support/ports.ts';
import { elapse } from '../support/real-time.ts';

/** An origin that generates bodies from path and version, so that tests can check every byte. */
export interface TestOrigin {
  readonly url: string;
  /** Number of requests by path, without audits. */
  readonly asked: Map<string, number>;
  /** Number of responses with status 304. */
  notModified: number;
  versions: Map<string, number>;
  maxAge: number;
  sizeOf: (path: string) => number;
  /** Surrogate-Key by path, in place of the default. */
  readonly tags: Map<string, string>;
  /** Paths, without a query, that get a 500. */
  readonly failing: Set<string>;
  down: boolean;
  /** Time before each response, ms. */
  delayMs: number;
  close(): Promise<void>;
}

/** The body of a path at a version: pseudo-random, so that nothing compresses and nothing matches by chance. */
export function bodyOf(path: string, version: number, size: number): Buffer {
  if (size === 0) return Buffer.alloc(0);
  return createHash('shake256', { outputLength: size }).update(`${path} ${version}`).digest();
}

/** Without `sendsDate`, a PoP whose clock is moved does not take its responses for old ones. */
export async function startOrigin({ sendsDate = true } = {}): Promise<TestOrigin> {
  const asked = new Map<string, number>();
  const origin: TestOrigin = {
    url: '',
    asked,
    notModified: 0,
    versions: new Map(),
    maxAge: 3_600,
    sizeOf: () => 4_000,
    tags: new Map(),
    failing: new Set(),
    down: false,
    delayMs: 0,
    close: async () => {
      server.closeAllConnections();
      server.close();
    },
  };
  const server = createServer(async (request, response) => {
    const path = request.url ?? '/';
    response.sendDate = sendsDate;
    if (!isAudit(request)) asked.set(path, (asked.get(path) ?? 0) + 1);
    if (origin.delayMs > 0) await elapse(origin.delayMs, 'slowness');
    if (origin.down) {
      request.socket.destroy();
      return;
    }
    if (origin.failing.has(path.replace(/\?.*/, ''))) {
      response.writeHead(500).end('failed');
      return;
    }
    const version = origin.versions.get(path) ?? 1;
    const etag = `"${path}-${version}"`;
    const headers = {
      etag,
      'cache-control': `public, max-age=${origin.maxAge}`,
      'content-type': 'application/octet-stream',
      'surrogate-key': Buffer.from(origin.tags.get(path) ?? `all dir-${path.split('/')[1] ?? ''}`).toString(
        'latin1',
      ),
    };
    if (request.headers['if-none-match'] === etag) {
      origin.notModified += 1;
      response.writeHead(304, headers).end();
      return;
    }
    const body = bodyOf(path, version, origin.sizeOf(path));
    response
      .writeHead(200, { ...headers, 'content-length': body.length })
      .end(request.method === 'HEAD' ? undefined : body);
  });
  server.listen(await freePort(), '127.0.0.1');
  await once(server, 'listening');
  return Object.assign(origin, { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` });
}
