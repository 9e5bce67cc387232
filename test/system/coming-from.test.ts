import { once } from 'node:events';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type Daemon, http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { presage } from '../support/command.ts';
import { freePort } from '../support/ports.ts';
import { elapse } from '../support/real-time.ts';
import { isInstalled, startProgram } from './fronts/programs.ts';
import { writeFiles } from './real/stage.ts';

const GUIDE = readFileSync('docs/guides/coming-from.md', 'utf8');
const BROWSER = { accept: 'text/html,*/*;q=0.8' };
const ERROR_PAGE = '<p>Größere Panne';
const APP = { origin: 'https://app.example.net' };
const FURTHER = `
[[sites]]
id = "plain"
hosts = ["plain.example.net"]
origin = "http://10.0.0.5:8080"
rules = [
  { path = ["/licensed*"], country = ["!US"], respond = 451 },
  { path = ["/closed"], respond = 503, body.file = "500.html" },
  { path = ["/Old/*"], ignoreCase = true, respond = 301, location = "/new/$1" },
  { path = ["/own/*"], lifetime = { 404 = "1m" }, errorPages.4xx = "<p>Error $status" },
  { path = ["/me.png"], responseHeaders.X-You = "$remote_addr" },
  { type = ["image/*"], lifetime = "1d", responseHeaders.Cache-Control = "max-age=5" },
]

[[sites]]
id = "private"
hosts = ["private.example.net"]
origin = "http://10.0.0.5:8080"
private = true
cors = { origins = ["https://*.example.net"], headers = ["*"], credentials = true }
errorPages.401 = "<p>Sign in"
`;

const directory = scratch(afterAll);
let serial = 0;
/** Words in the path select the response. */
const origin = createServer(({ url = '', headers, socket }, response) => {
  if (url.includes('dead')) return void socket.destroy();
  // A date in whole seconds could use up a brief lifetime.
  response.sendDate = false;
  response.setHeader('x-serial', ++serial);
  if (url.includes('product'))
    return void response
      .writeHead(200, {
        'cache-control': 'public, s-maxage=600',
        'set-cookie': 'id=1',
        'x-magento-tags': 'cat_1',
      })
      .end(`/product ${/X-Magento-Vary=\w+/.exec(headers.cookie ?? '')}`);
  response.writeHead(Number(/\d{3}/.exec(url) ?? 200), {
    'content-type': /\.png/i.test(url) ? 'image/png' : 'text/html',
    etag: `"${serial}"`,
    'x-saw': `${headers['x-real-ip']}${headers.proxy ?? ''}`,
    'purge-cache-tags': 'node:1',
    ...(url.includes('brief') && { 'cache-control': 'max-age=1' }),
    ...(url.includes('varied') && { vary: 'X-Real-IP' }),
  });
  response.end(`${url} ${headers.cookie ?? ''}`.trim() + (url.includes('long') ? ' '.repeat(4 << 20) : ''));
});
let pop: Daemon;
const others: ReturnType<typeof startProgram>[] = [];

const local = (text: string) =>
  text.replace(/10\.0\.0\.5:\d+/g, `127.0.0.1:${(origin.address() as AddressInfo).port}`);

type Client = ReturnType<typeof clientOf>;

const clientOf =
  (site: string, base?: string) =>
  async (
    path: string,
    headers: Record<string, string> = {},
    method = 'GET',
  ): Promise<Record<string, unknown>> => {
    const url = (base ?? pop.ready.http) + path;
    const response = await http({ url, method, headers: { host: `${site}.example.net`, ...headers } });
    return { ...response.headers, status: response.status, text: response.body.toString() };
  };

beforeAll(async () => {
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  writeFileSync(join(directory, '500.html'), ERROR_PAGE);
  const sites = EXAMPLES.filter(({ language }) => language === 'toml').map(({ text }) => text);
  writeFileSync(
    join(directory, 'presage.toml'),
    `http.trusted = ["127.0.0.1"]\n${local(sites.join('\n') + FURTHER)}`,
  );
  pop = await startDaemon(join(directory, 'data'), [
    '--config',
    join(directory, 'presage.toml'),
    '--http-threads',
    '2',
  ]);
});

afterAll(async () => {
  await Promise.all([pop.stop('SIGKILL'), ...others.map((other) => other.stop())]);
  origin.close().closeAllConnections();
});

async function startOther(language: string, text: string): Promise<string> {
  const kind = language === 'vcl' ? 'varnish' : 'nginx';
  const place = { directory: mkdtempSync(join(directory, kind)), port: await freePort(), tlsPort: 0 };
  writeFiles(place.directory, { 'public/500.html': ERROR_PAGE });
  const content = text.replace('listen 80', `listen 127.0.0.1:${place.port}`);
  const program = startProgram(kind, place, [{ path: '', content }]);
  others.push(program);
  const url = `http://127.0.0.1:${place.port}`;
  await until(
    `${kind} listens`,
    async () => program.failure() !== undefined || (await http({ url })).status === 200,
  );
  expect(program.failure()).toBeUndefined();
  return url;
}

async function expectTheSite(get: Client): Promise<void> {
  const brief = await get('/brief');
  expect(await get('/page')).toMatchObject({ 'x-cache': 'MISS', 'x-saw': '127.0.0.1' });
  await expect.poll(() => get('/page')).toMatchObject({ 'x-cache': 'HIT', text: '/page' });
  for (let round = 0; round < 4; round += 1) {
    expect(await get('/page', APP)).toMatchObject({
      'x-cache': 'HIT',
      'access-control-allow-origin': APP.origin,
    });
    const other = await get('/page', { origin: 'https://other.example' });
    expect(other.vary).toContain('Origin');
    expect([other['access-control-allow-origin'], other['x-robots-tag']]).toEqual([undefined, undefined]);
  }
  expect(await get('/page', { cookie: 'session=a' })).toMatchObject({
    'x-cache': 'BYPASS',
    text: '/page session=a',
  });
  expect(await get('/a.png')).toMatchObject({ 'x-robots-tag': 'noindex' });
  expect(await get('/AdMin/users')).toMatchObject({ status: 403 });
  expect(await get('/robots.txt')).toMatchObject({ status: 200, text: 'User-agent: *' });
  // Presage would refresh a response that is polled. nginx counts whole seconds.
  await elapse(2_100, 'expiry');
  expect(await get('/brief')).toMatchObject({ 'x-cache': 'STALE', etag: brief.etag });
  await expect.poll(() => get('/brief')).not.toMatchObject({ etag: brief.etag });
  expect(await get('/503', BROWSER)).toMatchObject({ status: 503, text: '<h1>Back soon</h1>' });
  expect(await get('/dead', BROWSER)).toMatchObject({
    status: expect.toBeOneOf([502, 503]),
    text: '<h1>Back soon</h1>',
  });
}

/** Requests a path until it is a hit, and returns that. */
async function hitOf(get: Client, field: string, path: string, headers?: Record<string, string>) {
  await expect.poll(() => get(path, headers), { message: path }).toMatchObject({ [field]: 'HIT' });
  return get(path, headers);
}

async function expectBypass(get: Client, path: string, headers?: Record<string, string>): Promise<void> {
  const serials = new Set<unknown>();
  for (let round = 0; round < 3; round += 1) serials.add((await get(path, headers))['x-serial']);
  expect(serials.size, path).toBe(3);
}

async function expectMastodon(get: Client): Promise<void> {
  const hit = (path: string) => hitOf(get, 'x-cached', path);
  for (const [path, control] of [
    ['/system/a.png', 'max-age=2419200, immutable'],
    ['/packs/a.js', 'max-age=2419200, must-revalidate'],
    ['/sw.js', 'max-age=604800, must-revalidate'],
  ] as const)
    expect(await hit(path)).toMatchObject({
      'cache-control': `public, ${control}`,
      'strict-transport-security': 'max-age=63072000; includeSubDomains',
    });
  expect(await get('/system/404.png')).not.toHaveProperty('cache-control');
  expect(await get('/about', { proxy: 'http://other.example' })).toMatchObject({ 'x-saw': '127.0.0.1' });
  expect(await get('/long', { 'accept-encoding': 'gzip' })).toMatchObject({ 'content-encoding': 'gzip' });
  const gone = await get('/410');
  await expect.poll(() => get('/410')).toMatchObject({ status: 410, etag: gone.etag });
  for (const path of ['/404', '/api/v1/streaming/x']) await expectBypass(get, path);
  expect(await get('/dead', BROWSER, 'POST')).toMatchObject({ status: 502, text: ERROR_PAGE });
  expect(await get('/500')).toMatchObject({ text: '/500' });
}

async function expectDrupal(get: Client): Promise<void> {
  const hit = (path: string, cookie = '') => hitOf(get, 'x-varnish-cache', path, cookie ? { cookie } : {});
  expect(await hit('/A.PNG?v=1', 'SESSab=1')).toMatchObject({ text: '/A.PNG?v=1' });
  expect(await hit('/product.css')).not.toHaveProperty('set-cookie');
  const page = await hit('/node', 'has_js=1');
  expect([page.text, page['purge-cache-tags']]).toEqual(['/node', undefined]);
  for (const status of [301, 404, 500]) expect(await hit(`/${status}`)).toMatchObject({ status });
  for (const cookie of ['SESSab=1', 'SSESSab=1', 'NO_CACHE=1'])
    expect(await get('/node', { cookie })).toMatchObject({ text: `/node ${cookie}` });
  for (const path of ['/admin', '/admin/a.png', '/update.php', '/views/ajax/a', '/product'])
    await expectBypass(get, path);
}

async function expectMagento(get: Client): Promise<void> {
  const hit = (path: string, headers = {}) => hitOf(get, 'x-magento-cache-debug', path, headers);
  for (const group of 'ab') {
    const headers = { cookie: `PHPSESSID=1; X-Magento-Vary=${group}` };
    const page = await hit('/product?gclid=1', headers);
    expect(page).toMatchObject({ text: `/product X-Magento-Vary=${group}`, 'cache-control': 'no-store' });
    expect(['x-magento-tags', 'set-cookie', 'age', 'via'].filter((name) => name in page)).toEqual([]);
    expect(await get('/product?utm_source=a&fbclid=2', headers)).toMatchObject({
      'x-serial': page['x-serial'],
    });
  }
  const [de, fr] = [
    await hit('/graphql?product', { store: 'de' }),
    await hit('/graphql?product', { store: 'fr' }),
  ];
  expect(de['x-serial']).not.toBe(fr['x-serial']);
  expect(await get('/static/product.js')).toMatchObject({ 'cache-control': 'public, s-maxage=600' });
  for (const path of ['/checkout/product', '/customer/product']) await expectBypass(get, path);
  await expectBypass(get, '/graphql?product', { store: 'de', authorization: 'Bearer a' });
  expect(await get('/checkout/product')).toHaveProperty('set-cookie');
}

/** By the first label of the host in each section of the guide. */
const EXPECTATIONS: Readonly<Record<string, (get: Client) => Promise<void>>> = {
  www: expectTheSite,
  social: expectMastodon,
  drupal: expectDrupal,
  shop: expectMagento,
};
const EXAMPLES = GUIDE.split(/^##+ /m).flatMap((section) => {
  const [, site = ''] = /^hosts = \["(\w+)/m.exec(section) ?? [];
  return Array.from(section.matchAll(/```(\w+)\n([^`]*)/g), ([, language = '', text = '']) => ({
    site,
    language,
    text,
  }));
});

describe('The guide for users of other caches', () => {
  it('has each site for Presage and for another cache', () => {
    const sites = (isOwn: boolean) =>
      new Set(EXAMPLES.filter(({ language }) => (language === 'toml') === isOwn).map(({ site }) => site));
    expect([sites(true), sites(false)]).toEqual(Array(2).fill(new Set(Object.keys(EXPECTATIONS))));
  });

  it.for(EXAMPLES)(
    'has $site in $language, which behaves as in the other languages',
    async (example, { skip }) => {
      const { site, language, text } = example;
      skip(language !== 'toml' && !isInstalled(language === 'vcl' ? 'varnish' : 'nginx'));
      const base = language === 'toml' ? undefined : await startOther(language, local(text));
      await EXPECTATIONS[site]!(clientOf(site, base));
    },
  );

  it('causes no warning', async () => {
    expect(await presage(['rules', join(directory, 'presage.toml')])).toMatchObject({ code: 0, err: '' });
  });

  it("gives browsers Mastodon's error page in place of the origin's", async () => {
    expect(await clientOf('social')('/long/500', BROWSER)).toMatchObject({ status: 500, text: ERROR_PAGE });
  });
});

describe('Rules', () => {
  const get = clientOf('plain');
  const from = (address: string) => ({ 'x-forwarded-for': address });

  it('leave a plain error page to browsers, and JSON to programs', async () => {
    expect((await get('/dead', BROWSER)).text).toContain('<h1>502 Bad Gateway</h1>');
    expect((await clientOf('unknown')('/', BROWSER)).text).toContain('<h1>421');
    expect(await get('/dead', { accept: '*/*' })).toMatchObject({
      'content-type': 'application/problem+json',
    });
    expect(await get('/500', BROWSER)).toMatchObject({ text: '/500' });
    expect(await get('/closed', BROWSER)).toMatchObject({ status: 503, text: ERROR_PAGE });
  });

  it('replace a stored error only for browsers', async () => {
    for (let round = 0; round < 5; round += 1) {
      expect(await get('/own/404', BROWSER)).toMatchObject({ status: 404, text: '<p>Error 404' });
      expect(await get('/own/404')).toMatchObject({
        text: '/own/404',
        'cache-status': expect.stringContaining('hit'),
      });
    }
  });

  it('give a lifetime and headers by type, also in a 304', async () => {
    const { etag } = await get('/b.png');
    await expect
      .poll(() => get('/b.png', { 'if-none-match': String(etag) }))
      .toMatchObject({ status: 304, 'cache-control': 'max-age=5' });
    expect((await get('/page')).etag).not.toBe((await get('/page')).etag);
  });

  it('tell clients apart by country and address, also in hits', async () => {
    for (let round = 1; round < 6; round += 1) {
      const responses = await Promise.all(
        ['8.8.8.8', '130.149.7.7', '10.0.0.1'].map((one) => get('/licensed.png', from(one))),
      );
      expect(responses.map(({ status }) => status)).toEqual([200, 451, 451]);
      const address = `192.0.2.${round}`;
      expect(await get('/me.png', from(address))).toMatchObject({ 'x-you': address });
      expect(await clientOf('www')('/varied', { ...from(address), 'x-real-ip': '10.0.0.1' })).toMatchObject({
        'x-saw': address,
      });
    }
  });

  it('keep the case of a capture', async () => {
    expect(await get('/oLD/File')).toMatchObject({ location: '/new/File' });
  });

  it('answer the preflight of a private site, and nothing else', async () => {
    const ask = clientOf('private');
    const preflight = {
      ...APP,
      'access-control-request-method': 'GET',
      'access-control-request-headers': 'authorization',
    };
    expect(await ask('/a', preflight, 'OPTIONS')).toMatchObject({
      status: 204,
      'access-control-allow-headers': 'authorization',
    });
    expect(
      await ask('/a', { ...preflight, origin: 'https://x.test/.example.net' }, 'OPTIONS'),
    ).not.toHaveProperty('access-control-allow-origin');
    expect(await ask('/a', { ...preflight, ...BROWSER })).toMatchObject({
      status: 401,
      text: '<p>Sign in',
      'access-control-allow-origin': APP.origin,
    });
  });
});
