import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';

// A shop, its images and a site that nobody visits: their charter, their origins and their visitors.

export const CHARTER = `
regions = ["r0", "r1", "r2"]
defaultRegion = "r0"

[[sites]]
id = "shop"
hosts = ["www.example.test", "example.test"]
origin = "http://127.0.0.1:8012"
zone = "cdn.example.test"
allow = ["pop0", "pop1", "pop2"]
certificate = "auto"
httpsRedirect = true
compress = true
normalise.dropParameters = ["utm_*"]
requestHeaders.X-Origin-Key = "sesame"
responseHeaders.Strict-Transport-Security = "max-age=31536000"
rules = [
  { name = "apex", host = ["example.test"], path = ["/*"], respond = 301, location = "https://www.example.test/$1" },
  { name = "office", path = ["/admin*"], from = ["!127.19.0.0/16"], respond = 403 },
  { name = "moved", path = ["/blog/*"], respond = 301, location = "/news/$1" },
  { name = "api", path = ["/api/*"], origin = "http://127.0.0.1:8034", rewrite = "/v2/$1", cors.origins = ["https://app.example.test"] },
  { name = "files", path = ["/static/*"], bypass = false, lifetime = "1d" },
  { name = "session", cookie = ["session"], bypass = true },
  { name = "stock", path = ["/stock*"], bypass = true },
  { name = "pages", lifetime = "10m", key.cookies = ["lang"], key.query = ["page"] },
]

[[sites]]
id = "images"
hosts = ["img.example.test"]
origin = "http://127.0.0.1:8056/bucket"
originHost = "store.internal"
zone = "images.example.test"
lifetime = "1h"

[[sites]]
id = "quiet"
hosts = ["docs.example.test"]
origin = "http://127.0.0.1:8078"
zone = "quiet.example.test"
`;

/** The CNAME records at the operator's DNS provider. */
export const ZONES: Readonly<Record<string, string>> = {
  'www.example.test': 'cdn.example.test',
  'example.test': 'cdn.example.test',
  'img.example.test': 'images.example.test',
  'docs.example.test': 'quiet.example.test',
};

export interface Visit {
  readonly url: string;
  readonly headers?: Record<string, string>;
  readonly from?: string;
}

const shop = (path: string, headers = {}): Visit => ({ url: `https://www.example.test${path}`, headers });

/** What the PoPs have seen before a change. */
export const USUAL: readonly Visit[] = [
  ...[
    '/',
    '/list',
    '/list?page=7',
    '/list?utm_source=a',
    '/news/one',
    '/blog/one',
    '/static/app.js',
    '/stock/1',
    '/cart',
  ].map((path) => shop(path)),
  shop('/', { cookie: 'lang=de' }),
  shop('/', { cookie: 'session=ann' }),
  shop('/api/items', { origin: 'https://app.example.test' }),
  { url: 'http://www.example.test/' },
  { url: 'https://example.test/list' },
  { url: 'http://img.example.test/a.png' },
];

/** These visitors come only after the change. */
export const RARE: readonly Visit[] = [
  shop('/admin/users'),
  { ...shop('/admin/users'), from: '127.19.0.1' },
  shop('/blog/two'),
  shop('/list?page=3', { cookie: 'lang=fr' }),
  shop('/cart', { cookie: 'session=bob' }),
  { url: 'http://img.example.test/b.png' },
  { url: 'http://docs.example.test/manual' },
];

type Page = readonly [status: number, text?: string, headers?: Record<string, string>];

function shopPage({ url = '', headers }: IncomingMessage): Page {
  const { pathname, searchParams } = new URL(url, 'http://origin');
  const cookie = (name: string) => new RegExp(`${name}=(\\w+)`).exec(headers.cookie ?? '')?.[1];
  if (headers['x-origin-key'] !== 'sesame') return [403];
  if (!/^\/(?:|list|cart|(?:news|static|stock|admin)\/.+)$/.test(pathname)) return [404];
  const text = `${pathname} page ${searchParams.get('page') ?? 1} in ${cookie('lang') ?? 'en'} for ${cookie('session') ?? 'all'}`;
  const isPrivate = cookie('session') || /^\/(?:cart|admin)/.test(pathname);
  return [200, `${text} nonce=${randomUUID()}`, isPrivate ? { 'cache-control': 'private' } : {}];
}

const apiPage = ({ url }: IncomingMessage): Page =>
  url === '/v2/items' ? [200, '[]', { 'cache-control': 'no-store' }] : [404];
const docsPage = ({ url }: IncomingMessage): Page => [200, `docs ${url}`];

const ORIGINS: Readonly<Record<number, (request: IncomingMessage) => Page>> = {
  8012: shopPage,
  8034: apiPage,
  8056: ({ url = '', headers }) =>
    headers.host === 'store.internal' && /^\/bucket\/.+png/.test(url) ? [200, url] : [404],
  8078: docsPage,
  // Servers to move to.
  9012: shopPage,
  9034: apiPage,
  9078: docsPage,
  9403: (request) => (request.headers['cdn-loop']?.includes('pop2') ? [403] : shopPage(request)),
  9404: () => [404],
};

export async function startOrigins() {
  const servers = Object.entries(ORIGINS).map(([port, pageOf]) =>
    createServer((request, response) => {
      const [status, text, headers] = pageOf(request);
      response
        .writeHead(status, {
          'content-type': 'text/plain',
          'surrogate-key': 'all',
          'x-powered-by': port,
          ...headers,
        })
        .end(text);
    }).listen(Number(port), '127.0.0.1'),
  );
  await Promise.all(servers.map((server) => once(server, 'listening')));
  return { close: () => servers.map((server) => server.close().closeAllConnections()) };
}
