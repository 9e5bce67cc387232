import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { gzipSync } from 'node:zlib';
import { freePort } from '../../support/ports.ts';

export interface Page {
  readonly path: string;
  /** Sent in X-Version. */
  version: number;
  status: number;
  size: number;
  headers: Record<string, string>;
  requests: number;
  /** Whether 102 and 103 come before each response. */
  hasInterim?: boolean;
  /** Delays responses, which keep the version that was current at their request. */
  gate?: Promise<void>;
}

/** An origin on which each page has its own directory and surrogate key. */
export async function startSite() {
  const pages = new Map<string, Page>();
  const server = createServer(async (request, response) => {
    const page = pages.get(request.url ?? '');
    if (!page) return void response.writeHead(404).end();
    page.requests += 1;
    const { path, version, status, size, headers } = page;
    if (page.hasInterim) {
      response.writeProcessing();
      response.writeEarlyHints({ link: '</style.css>; rel=preload; as=style' });
    }
    await page.gate;
    const isZipped =
      headers.vary === 'accept-encoding' && request.headers['accept-encoding']?.includes('gzip');
    const plain = Buffer.alloc(size, `${version} `);
    const body = isZipped ? gzipSync(plain) : plain;
    response.writeHead(status, {
      'cache-control': 'public, max-age=864000, stale-while-revalidate=600',
      etag: `"${version}"`,
      'surrogate-key': `all ${path}`,
      'x-version': version,
      'content-length': body.length,
      'x-language': request.headers['accept-language'] ?? '',
      ...(isZipped && { 'content-encoding': 'gzip' }),
      ...headers,
    });
    response.end(body);
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    add(options: Partial<Page> = {}): Page {
      const page = {
        path: `/${pages.size}/page`,
        version: 1,
        status: 200,
        size: 2_000,
        headers: {},
        requests: 0,
        ...options,
      };
      pages.set(page.path, page);
      return page;
    },
    close: () => server.close().closeAllConnections(),
  };
}
