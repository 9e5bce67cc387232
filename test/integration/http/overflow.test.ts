import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import { originalHost, overflowName } from '../../../protocol/sites/overflow-names.ts';
import { http } from '../../e2e/daemon.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

type Headers = Record<string, string>;

const [HOST, ZONE] = ['live.test', 'cdn.test'];
const OTHER = overflowName('other' as PopId, HOST, ZONE);
const BODY = randomBytes(100_000);
const SCRIPT = { 'user-agent': 'Mozilla/5.0', 'sec-fetch-mode': 'cors' };
const FIELDS: Record<string, Headers> = {
  '/page': { 'content-type': 'text/html; charset=utf-8' },
  '/live/7.ts': { 'content-type': 'video/mp2t' },
  '/live/film.ts': { 'content-type': 'video/mp2t' },
  '/live/saved.m4s': { 'content-disposition': 'attachment' },
  '/live/policy.m4s': { 'content-security-policy': "default-src 'self'" },
  '/private': { 'cache-control': 'private' },
};

let origin: OriginUnderTest;
let under: EdgeUnderTest;

beforeAll(async () => {
  origin = await startOrigin(({ url = '' }, response) => {
    response
      .writeHead(200, {
        'cache-control': 'public, max-age=600',
        'content-length': BODY.length,
        ...FIELDS[url],
      })
      .end(BODY);
  });
  const rules = [
    { path: ['/off'], overflow: false },
    { path: ['/cors'], cors: { origins: ['*'] } },
    { path: ['/stripped', '/gate'], stripCookies: true },
    { path: ['/gate'], cookie: ['!member'], respond: 403 },
    { path: ['/live/*'], overflow: true, cors: { origins: ['*'] } },
    { overflow: 'downloads', responseHeaders: { 'Cache-Control': 'max-age=60' } },
  ];
  const { secret, accessKeys, ...site } = readSite({
    id: 'live',
    hosts: [HOST, '*'],
    zone: ZONE,
    origin: origin.url,
    spotChecks: false,
    rules,
  });
  under = await startEdge({
    origin: origin.url,
    site,
    deps: { overflowTo: () => OTHER, hostOf: (host) => originalHost(host, [site]) },
  });
  const { uplink } = under.edge.core.context;
  uplink.sample({ stated: 8e6 }, 0);
  vi.spyOn(uplink, 'isFull').mockReturnValue(true);
});
afterAll(async () => {
  await under.close();
  await origin.close();
});

const get = (path: string, headers: Headers = {}) =>
  http({ url: under.url + path, headers: { host: HOST, ...headers } });

it('serves a miss, redirects the next request, and serves that under the other name', async () => {
  expect((await get('/first?a=%2f')).body.equals(BODY)).toBe(true);
  expect(await get('/first?a=%2f')).toMatchObject({
    status: 307,
    headers: {
      location: `http://${OTHER}/first?a=%2f`,
      'cache-control': 'no-store',
      'access-control-allow-origin': '*',
    },
  });
  const moved = await get('/first?a=%2f', { host: OTHER });
  expect(moved.headers['cache-status']).toContain('; hit');
  expect(moved.body.equals(BODY)).toBe(true);
});

it('lets only a script of the same host read a redirected response with credentials', async () => {
  const own = `http://${HOST}`;
  for (const origin of [own, own, 'null', own, 'http://other.test']) {
    const { headers } = await get('/cors', { ...SCRIPT, host: OTHER, origin });
    await under.edge.fills.written();
    expect(headers['access-control-allow-origin']).toBe(origin === own ? own : '*');
    expect(headers['access-control-allow-credentials']).toBe(origin === own ? 'true' : undefined);
  }
  const { headers } = await get('/cors', { ...SCRIPT, host: OTHER, origin: own, range: 'bytes=0-9' });
  expect(headers['access-control-expose-headers']).toContain('content-range');
});

it.each<[number, string, Headers]>([
  [307, '/file', { range: 'bytes=1000-' }],
  [307, '/stripped', { cookie: 'session=1' }],
  [307, '/cors', SCRIPT],
  [307, '/file', { ...SCRIPT, 'sec-fetch-mode': 'navigate', 'sec-fetch-dest': 'document' }],
  [200, '/file', { ...SCRIPT, 'sec-fetch-mode': 'navigate', 'sec-fetch-dest': 'iframe' }],
  [307, '/cors', { ...SCRIPT, range: 'bytes=0-49999' }],
  [206, '/cors', { ...SCRIPT, range: 'bytes=-50000' }],
  [200, '/cors', { ...SCRIPT, 'sentry-trace': '1' }],
  [200, '/cors', { 'user-agent': 'Mozilla/5.0' }],
  [206, '/file', { range: 'bytes=0-999' }],
  [304, '/file', { 'if-none-match': '*' }],
  [200, '/file', { cookie: 'session=1' }],
  [200, '/file', { authorization: 'Bearer 1' }],
  [200, '/file', { 'x-api-key': '1' }],
  [200, '/file', { host: 'unlisted.test' }],
  [200, '/file', SCRIPT],
  [200, '/cors', { ...SCRIPT, 'sec-fetch-mode': 'no-cors' }],
  [200, '/gate', { cookie: 'member=1' }],
  [200, '/live.m3u8', {}],
  [200, '/live.mpd', {}],
  [200, '/page', {}],
  [200, '/private', {}],
  [200, '/off', {}],
  [307, '/live/7.m4s', {}],
  [307, '/live/7.ts', {}],
  [307, '/live/7.mp4', SCRIPT],
  [200, '/live/7.mp4', {}],
  [200, '/live/a.zip', { origin: 'http://a.test' }],
  [200, '/live/a.zip?7.m4s', {}],
  [200, '/live/es5.ts', {}],
  [200, '/live/film.ts', {}],
  [200, '/live/saved.m4s', {}],
  [200, '/live/policy.m4s', SCRIPT],
])('on a full link, answers %i for %s with %j', async (status, path, headers) => {
  await get(path);
  await get(path, headers);
  await under.edge.fills.written();
  expect((await get(path, headers)).status).toBe(status);
});
