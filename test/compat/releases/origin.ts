import { once } from 'node:events';
import { createServer } from 'node:http';
import { HEAD_BYTES } from '../../../protocol/core/slices.ts';
import { until } from '../../e2e/daemon.ts';

/** The origin serves version 1 while a release is recorded. In the tests, the feed and the purged files have version 2. */
export type Version = 1 | 2;

/** A header that no recorded response has. Nor has the start of a body, with which a PoP confirms an old one. */
export const REFETCHED = 'x-refetched';

/** Sizes by the last segment of the path, one for each way to store a body. Fixtures depend on them. */
const SIZES: Readonly<Record<string, number>> = { empty: 0, large: 70_000, sliced: 9 << 20 };

/** Bodies repeat one line, so that the archive of a release stays small. */
export const bodyOf = (path: string, version: Version, language = ''): Buffer =>
  Buffer.alloc(SIZES[nameOf(path)] ?? 300, `${version} ${path} ${language}\n`);

const nameOf = (path: string): string => path.split('/').at(-1) ?? '';

/** A sitemap that gains a page with each version. */
const feedOf = (version: Version): string => {
  const pages = [1, 2]
    .slice(0, version)
    .map((n) => `<url><loc>http://ruled.example.net/posts/${n}</loc></url>`);
  return `<?xml version="1.0"?><urlset xmlns="http://www.sitemaps.org/schemas/sitemap/0.9">${pages.join('')}</urlset>`;
};

/** Starts the origin on the port that a signed charter names. Returns the function that closes it. */
export async function openOrigin(port: number, changed: readonly string[] = []): Promise<() => void> {
  const server = createServer(({ url = '', headers }, response) => {
    const [path = ''] = url.split('?');
    const version = changed.includes(path) ? 2 : 1;
    if (path === '/feed.xml') return void response.end(feedOf(version));
    const language = nameOf(path) === 'varied' ? String(headers['accept-language']) : '';
    const body = bodyOf(path, version, language);
    const etag = `"${version}${language}"`;
    response.setHeader('etag', etag);
    if (changed.length > 0 && body.length > HEAD_BYTES && !headers.range)
      response.setHeader(REFETCHED, 'yes');
    if (!path.startsWith('/plain/')) response.setHeader('cache-control', 'public, max-age=2000000000');
    response.setHeader('content-type', nameOf(path) === 'sliced' ? 'video/mp4' : 'application/octet-stream');
    response.setHeader('accept-ranges', 'bytes');
    response.setHeader('surrogate-key', nameOf(path));
    if (language) response.setHeader('vary', 'accept-language');
    const [, from, to] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
    if (from === undefined || (headers['if-range'] ?? etag) !== etag) return void response.end(body);
    const last = Math.min(Number(to || body.length), body.length - 1);
    response.statusCode = 206;
    response.setHeader('content-range', `bytes ${from}-${last}/${body.length}`);
    response.end(body.subarray(Number(from), last + 1));
  });
  // Another run of these tests on the same machine may have the port.
  await until(`port ${port} is free`, () =>
    once(server.listen(port, '127.0.0.1'), 'listening').then(() => true),
  );
  return () => server.close().closeAllConnections();
}
