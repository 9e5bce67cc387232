import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { type Daemon, http, scratch, startDaemon } from '../e2e/daemon.ts';
import { presage } from '../support/command.ts';
import { freePort } from '../support/ports.ts';

const directory = scratch(afterAll);
const [file, dataDir] = [join(directory, 'presage.toml'), join(directory, 'data')];
const TOKEN = 'a1b2c3d4e5f6';
const asked: string[] = [];
let isDown = false;
const late = Promise.withResolvers<void>();
/** The first folder of a path stands for a server: `a` and `b` are equal, and a number is its only status. The pages of `q…` grow. */
const origin = createServer(({ url = '', headers }, response) => {
  asked.push(`${url} ${headers.cookie}`);
  const [, server = '', path = ''] = /^\/(\w+)(.*)/.exec(url) ?? [];
  const status = isDown
    ? 503
    : Number(server) || (path.includes('missing') ? 404 : path === '/office' ? 403 : 200);
  if (server.startsWith('q'))
    return void response.end(
      `${[...'abcdef'].map((word) => server + word).join(' ')}${' ad'.repeat(asked.length)}`,
    );
  if (path === '/same-tag')
    return void response
      .writeHead(headers['if-none-match'] ? 304 : 200, { 'cache-control': 'max-age=600', etag: '"1"' })
      .end(server);
  if (path === '/late')
    return void late.promise.then(() => response.setHeader('cache-control', 'max-age=600').end(server));
  const control = status === 200 && !path.includes('reset') ? 'max-age=600' : 'private';
  response
    .writeHead(status, { 'cache-control': control })
    .end(`${path} ${server === 'other'} ${randomUUID()}`);
});
let pop: Daemon;

const GUARD = '{ name = "office", path = ["/admin*"], from = ["!10.0.0.0/8"], respond = 403 }';
const urlOf = (server: string) => `"http://127.0.0.1:${(origin.address() as AddressInfo).port}/${server}"`;
const toml = () => `[[sites]]
id = "www"
hosts = ["www.test"]
origin = ${urlOf('a')}
zone = "cdn.test"
rules = [${GUARD}, { cookie = ["session"], bypass = true }]
#
[[sites]]
id = "quiet"
hosts = ["quiet.test"]
origin = ${urlOf('q')}
`;

function apply(from: string, to: string, ...flags: string[]) {
  writeFileSync(join(directory, 'next.toml'), toml().replace(from, to));
  return presage(['apply', join(directory, 'next.toml'), '--config', file, '--data-dir', dataDir, ...flags]);
}
const restore = (...flags: string[]) => apply('', '', '--now', ...flags);
const saying = (code: number, words: string) => ({ code, out: expect.stringContaining(words) });
const get = (path: string, headers = {}) =>
  http({ url: pop.ready.http + path, headers: { host: 'www.test', ...headers } });
const statusOf = async (path: string) => (await get(path)).status;
const start = async () => {
  pop = await startDaemon(dataDir, ['--config', file, '--http-threads', '1']);
};

beforeAll(async () => {
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  writeFileSync(file, toml());
  await start();
  for (const path of ['/page', '/list?page=7', '/list?page=8', '/page?fbclid=1']) await get(path);
  await get('/office');
  await get(`/reset/${TOKEN}`, { cookie: `id=${TOKEN}` });
});

afterAll(async () => {
  await pop.stop('SIGKILL');
  origin.close().closeAllConnections();
});

describe('A rehearsal', () => {
  it.each([
    ['#', 'allow = ["fra"]', 'an address for cdn.test → SERVFAIL'],
    ['cdn.test', 'cnd.test', 'REFUSED from DNS'],
    ['#', 'httpsRedirect = true', 'which has no certificate'],
    ['/q"', '/404"', 'http://quiet.test/: 200 → 404'],
    ['/q"', '/q2"', 'http://quiet.test/: 200 → 200 with another body'],
    ['/a"', '/other"', '200 with another body'],
    ['#', 'key.query = []', 'http://www.test/list?page='],
    ['#', 'clientAddress = false', "/office: 403 for the client's address"],
    ['/admin*', '/Admin*', '/admin/any: 403 by the rule office →'],
    ['!10.', '!11.', "from 10.0.0.0/8: the origin's response → 403"],
    ['"session"', '"sesion"', 'with the cookie session: its own response'],
    [
      '#',
      'lifetime = "1m"\nignore = ["no-store"]',
      '/reset/*: its own response, because the origin sends private',
    ],
    [
      '[{',
      '[{ path = ["/page"], respond = 301, location = "/missing" }, {',
      'and then 404 at http://www.test/missing',
    ],
  ])('refuses %s changed to %s', async (from, to, words) => {
    expect(await apply(from, to)).toMatchObject(saying(3, words));
  });

  it('tries a spare origin, also for pages with noise', async () => {
    expect(await apply(urlOf('a'), `[${urlOf('a')}, ${urlOf('404')}]`)).toMatchObject(
      saying(3, 'takes over'),
    );
  });

  it.each([
    ['/a"', '/b"', 'sets aside 4 of 4 stored responses'],
    ['#', 'normalise.dropParameters = ["fbclid"]', 'sets aside 1 of 4'],
    ['"/admin*"', '"/admin*", "/leak.pdf"', 'and sent 0 to origins'],
  ])('accepts %s changed to %s', async (from, to, words) => {
    expect(await apply(from, to, '--dry-run')).toMatchObject(saying(0, words));
  });

  it('repeats no unshareable request, and with --now none at all', async () => {
    expect(asked.splice(0).filter((line) => line.includes(TOKEN))).toHaveLength(1);
    expect((await apply('/a"', '/404"', '--now', '--dry-run')).err).toContain('no evidence');
    expect(asked).toEqual([]);
  });
});

describe('A forced change', () => {
  it('of the origin stores nothing of the other one, if a purge meets a fetch from there', async () => {
    await apply('/a"', '/b"', '--now', '--force');
    const waiting = get('/late');
    await restore('--force');
    await pop.rpc('purge', { url: 'http://www.test/late' });
    late.resolve();
    expect([await waiting, await get('/late')].map(({ body }) => String(body))).toEqual(['b', 'a']);
    await pop.rpc('purge', { url: 'http://www.test/late' });
  });

  it('of the origin trusts no validator of the other one', async () => {
    await apply('/a"', '/b"', '--now', '--force');
    expect(String((await get('/same-tag')).body)).toBe('b');
    await restore('--force');
    expect(String((await get('/same-tag')).body)).toBe('a');
    await pop.rpc('purge', { url: 'http://www.test/same-tag' });
  });

  it.each([
    ['#', 'httpsRedirect = true', 'a redirect to HTTPS'],
    ['cdn.test', 'cnd.test', 'REFUSED from DNS'],
    ['/a"', '/403"', '403 from its origin'],
  ])('from %s to %s is the first line of the status, until it is taken back', async (from, to, words) => {
    const status = async () => (await presage(['status', '--data-dir', dataDir])).out.split('\n')[0];
    await apply(from, to, '--force', '--now');
    for (const name of 'xyz') await get(`/${name}`);
    expect(await status()).toContain(`The site www fails with ${words}`);
    const flags = to.includes('https') ? ['--force'] : [];
    if (flags.length > 0) expect(await restore()).toMatchObject(saying(3, 'the response without TLS'));
    expect(await restore(...flags)).toMatchObject({ code: 0 });
    expect(await status()).toContain('No site fails');
  });
});

it('keeps the cache through changes and a restart while the origin fails', async () => {
  isDown = true;
  onTestFinished(() => {
    isDown = false;
  });
  expect(await apply('#', 'normalise.dropParameters = ["gclid"]')).toMatchObject(
    saying(0, 'The cache stays in use'),
  );
  expect(await statusOf('/list?page=7')).toBe(200);

  for (const [from, to] of [
    ['#', 'requestHeaders.X-A = "1"'],
    ['/a"', '/b"'],
  ] as const) {
    expect(await apply(from, to)).toMatchObject(
      saying(3, '200 from the cache → 503 from the failing origin'),
    );
    await apply(from, to, '--force', '--now');
    expect(await statusOf('/page')).toBe(503);
    expect(await restore()).toMatchObject(saying(0, 'brings back'));
    expect(await statusOf('/page')).toBe(200);
  }

  await apply('#', 'normalise.dropParameters = ["fbclid"]', '--force', '--now');
  await pop.rpc('purge', { url: 'http://www.test/page?fbclid=1', wait: true });
  await apply('/a"', '/b"', '--force', '--now');
  await pop.stop('SIGTERM');
  await start();
  expect(await statusOf('/list?page=7')).toBe(503);
  await restore();
  expect([await statusOf('/list?page=7'), await statusOf('/page?fbclid=1')]).toEqual([200, 503]);
});

it('refuses to drop a `nextAfter404` that clients need', async () => {
  const list = `[${urlOf('404')}, ${urlOf('a')}]`;
  await apply(urlOf('a'), `${list}\nnextAfter404 = true`, '--now', '--force');
  expect(await statusOf('/page')).toBe(200);
  expect(await apply(urlOf('a'), list, '--dry-run')).toMatchObject(saying(3, ': 200 → '));
});
