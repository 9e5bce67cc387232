import { hash } from 'node:crypto';
import { EPOCH_MS } from '../world/clock.ts';
import type { Headers, Moment, Resource, Response } from './history.ts';

export const MIB = 1 << 20;
/** Gives a response the longest heuristic lifetime. */
export const LONG_AGO: Headers = { 'last-modified': 'Sun, 01 Jan 2023 00:00:00 GMT' };

/** Returns the date of a file that has changed at a virtual time. */
export const dated = (at: number): Headers => ({ 'last-modified': new Date(EPOCH_MS + at).toUTCString() });

/** Returns a response with a strong ETag. An empty `control` omits Cache-Control. */
export function ok(control: string, content: string | Buffer, headers: Headers = {}): Response {
  const body = typeof content === 'string' ? Buffer.from(content) : content;
  const etag = `"${body.length}-${hash('sha1', body.subarray(0, 4_096)).slice(0, 8)}"`;
  return { status: 200, headers: { ...(control && { 'cache-control': control }), etag, ...headers }, body };
}

/** Returns a response without a validator. An empty `control` omits Cache-Control. */
export function status(code: number, control: string, text = '', headers: Headers = {}): Response {
  return {
    status: code,
    headers: { ...(control && { 'cache-control': control }), ...headers },
    body: Buffer.from(`${code} ${text}`),
  };
}

/** Returns a response that is given only to the first request. */
export const once =
  (response: Response): Resource['respond'] =>
  (_, { uses }) =>
    uses === 0 ? response : status(410, 'no-store', 'already used');

/** Returns a page that embeds `parts`, and has links that only a click may follow. */
export function page(control: string, parts: readonly Resource[], links: readonly Resource[] = []): Response {
  const tags = [...parts.map(tagOf), ...links.map(({ target }) => `<a href="${target}">click</a>`)];
  return { ...ok(control, `<!doctype html>${tags.join('')}`, { 'content-type': 'text/html' }), names: parts };
}

function tagOf({ target }: Resource): string {
  if (target.endsWith('.woff2')) return `<link rel="preload" as="font" crossorigin href="${target}">`;
  return target.endsWith('.js') ? `<script src="${target}"></script>` : `<img src="${target}">`;
}

/** Returns an HLS playlist. It is live if `sequence`, the number of its first segment, is given. */
export function playlist(control: string, segments: readonly Resource[], sequence?: number): Response {
  const lines = [
    '#EXTM3U',
    '#EXT-X-TARGETDURATION:2',
    `#EXT-X-MEDIA-SEQUENCE:${sequence ?? 0}`,
    ...segments.flatMap(({ target }) => ['#EXTINF:2,', target]),
    sequence === undefined ? '#EXT-X-ENDLIST\n' : '',
  ];
  return {
    ...ok(control, lines.join('\n'), { 'content-type': 'application/vnd.apple.mpegurl' }),
    names: segments,
  };
}

const urlOf = ({ host, target }: Resource): string => `http://${host}${target}`;

/** Returns an RSS feed. A cache must not request the `secrets` in it. */
export function feed(
  control: string,
  posts: readonly Resource[],
  secrets: readonly Resource[] = [],
): Response {
  const items = [...posts, ...secrets].map((post) => `<item><link>${urlOf(post)}</link></item>`);
  return { ...ok(control, `<rss><channel>${items.join('')}</channel></rss>`), names: posts };
}

export function sitemap(control: string, pages: readonly Resource[]): Response {
  const entries = pages.map((one) => `<url><loc>${urlOf(one)}</loc></url>`);
  return { ...ok(control, `<urlset>${entries.join('')}</urlset>`), names: pages };
}

export function sitemapIndex(control: string, indexes: readonly Resource[]): Response {
  const entries = indexes.map((one) => `<sitemap><loc>${urlOf(one)}</loc></sitemap>`);
  return { ...ok(control, `<sitemapindex>${entries.join('')}</sitemapindex>`), indexes };
}

/** Returns a file whose server supports ranges. Its pattern has an odd length, so that a misplaced slice shows. */
export function file(control: string, name: string, size: number, headers: Headers = {}): Response {
  const pattern = hash('sha512', name, 'buffer').subarray(0, 61);
  return ok(control, Buffer.alloc(size, pattern), { 'accept-ranges': 'bytes', ...headers });
}

export const withHeaders = (response: Response, headers: Headers): Response => ({
  ...response,
  headers: { ...response.headers, ...headers },
});

/** Returns a text that changes every ten seconds. */
export const edition = (name: string, { now }: Moment): string =>
  `${name}, edition ${Math.floor(now / 10_000)}`;
