import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { type Daemon, http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { presage } from '../support/command.ts';
import { freePort } from '../support/ports.ts';
import { isInstalled, startProgram } from './fronts/programs.ts';

const GUIDE = readFileSync('docs/guides/coming-from.md', 'utf8');
const BROWSER = { accept: 'text/html,*/*;q=0.8' };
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
  if (url.startsWith('/product'))
    return void response
      .writeHead(200, {
        'cache-control': 'public, s-maxage=600',
        'set-cookie': 'id=1',
        'x-magento-tags': 'cat_1',
      })
      .end(`/product ${/X-Magento-Vary=\w+/.exec(headers.cookie ?? '')}`);
  response.writeHead(Number(/\d{3}/.exec(url) ?? 200), {
    'content-type': /\.png/i.test(url) ? 'image/png' : 'text/html',
    etag: `"${++serial}"`,
    'x-saw': `${headers['x-real-ip']}`,
    ...(url.includes('brief') && { 'cache-control': 'max-age=1' }),
    ...(url.includes('varied') && { vary: 'X-Real-IP' }),
  });
  response.end(`${url} ${headers.cookie ?? ''}`.trim() + (url.includes('long') ? ' '.repeat(4 << 20) : ''));
});
let pop: Daemon;

const local = (text: string) =>
  text.replace(/10\.0\.0\.5:\d+/g, `127.0.0.1:${(origin.address() as AddressInfo).port}`);
const examples = (language: string) =>
  local(
    [...GUIDE.matchAll(new RegExp(`\`\`\`${language}\n([^\`]*)`, 'g'))].map(([, text]) => text).join('\n'),
  );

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
  await once(origin.listen(0, '127.0.0.1'), 'listening');
  writeFileSync(join(directory, '500.html'), '<p>Größere Panne');
  writeFileSync(
    join(directory, 'presage.toml'),
    `http.trusted = ["127.0.0.1"]\n${examples('toml')}${local(FURTHER)}`,
  );
  pop = await startDaemon(join(directory, 'data'), [
    '--config',
    join(directory, 'presage.toml'),
    '--http-threads',
    '2',
  ]);
});

afterAll(async () => {
  await pop.stop('SIGKILL');
  origin.close().closeAllConnections();
});

async function startOther(kind: 'nginx' | 'varnish'): Promise<string> {
  const place = { directory: join(directory, kind), port: await freePort(), tlsPort: 0 };
  mkdirSync(place.directory);
  const content = examples(kind === 'nginx' ? kind : 'vcl').replace(
    'listen 80',
    `listen 127.0.0.1:${place.port}`,
  );
  const program = startProgram(kind, place, [{ path: '', content }]);
  onTestFinished(async () => void (await program.stop()));
  const url = `http://127.0.0.1:${place.port}`;
  await until(
    `${kind} listens`,
    async () => program.failure() !== undefined || (await http({ url })).status === 200,
  );
  expect(program.failure()).toBeUndefined();
  return url;
}

async function expectTheSite(base: string | undefined): Promise<void> {
  const get = clientOf('www', base);
  const brief = await get('/brief');
  expect(await get('/page'), base).toMatchObject({ 'x-cache': 'MISS', 'x-saw': '127.0.0.1' });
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
  await sleep(2_100);
  expect(await get('/brief')).toMatchObject({ 'x-cache': 'STALE', etag: brief.etag });
  await expect.poll(() => get('/brief')).not.toMatchObject({ etag: brief.etag });
  expect(await get('/503', BROWSER)).toMatchObject({ status: 503, text: '<h1>Back soon</h1>' });
  expect(await get('/dead', BROWSER)).toMatchObject({
    status: expect.toBeOneOf([502, 503]),
    text: '<h1>Back soon</h1>',
  });
}

describe('The guide for users of other caches', () => {
  it('has a site that behaves alike in nginx, Varnish and Presage', async () => {
    const others = await Promise.all(
      (['nginx', 'varnish'] as const).filter((kind) => isInstalled(kind)).map(startOther),
    );
    await Promise.all([...others, pop.ready.http].map(expectTheSite));
  });

  it('causes no warning', async () => {
    expect(await presage(['rules', join(directory, 'presage.toml')])).toMatchObject({ code: 0, err: '' });
  });

  it('translates Mastodon', async () => {
    const get = clientOf('social');
    await expect
      .poll(() => get('/system/a.png'))
      .toMatchObject({ 'x-cached': 'HIT', 'cache-control': expect.stringContaining('immutable') });
    expect(await get('/system/404.png')).not.toHaveProperty('cache-control');
    expect(await get('/api/v1/streaming/x')).toMatchObject({ 'x-cached': 'BYPASS' });
    expect(await get('/dead', BROWSER, 'POST')).toMatchObject({ status: 502, text: '<p>Größere Panne' });
    expect(await get('/long/500', BROWSER)).toMatchObject({ status: 500, text: '<p>Größere Panne' });
    expect(await get('/500')).toMatchObject({ text: '/500' });
  });

  it('translates Drupal VM', async () => {
    const get = clientOf('drupal');
    await expect
      .poll(() => get('/A.PNG', { cookie: 'SESSab=1' }))
      .toMatchObject({ 'x-varnish-cache': 'HIT' });
    await expect
      .poll(() => get('/node', { cookie: 'has_js=1' }))
      .toMatchObject({ 'x-varnish-cache': 'HIT', text: '/node' });
    expect(await get('/node', { cookie: 'SESSab=1' })).toMatchObject({ text: '/node SESSab=1' });
  });

  it('translates Magento', async () => {
    const get = (group: string) =>
      clientOf('shop')('/product?gclid=1', { cookie: `PHPSESSID=1; X-Magento-Vary=${group}` });
    for (const group of 'ab')
      await expect
        .poll(() => get(group))
        .toMatchObject({ 'x-magento-cache-debug': 'HIT', text: `/product X-Magento-Vary=${group}` });
    const hit = await get('a');
    expect([hit['x-magento-tags'], hit['set-cookie'], hit['cache-control']]).toEqual([
      undefined,
      undefined,
      'no-store',
    ]);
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
    expect(await get('/closed', BROWSER)).toMatchObject({ status: 503, text: '<p>Größere Panne' });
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
