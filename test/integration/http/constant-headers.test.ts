import { afterEach, describe, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { isParticular } from '../../../protocol/core/replica.ts';
import { http } from '../../e2e/daemon.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type OriginUnderTest, type Seen, startOrigin } from './origin.ts';

type Headers = Record<string, string>;

const DIGEST = { 'x-digest': 'SHA-256;q=1' };

let origin: OriginUnderTest;
let under: EdgeUnderTest;

/** Starts a PoP that has peers. The origin refuses a request for which `bodyOf` returns nothing. */
async function begin(bodyOf: (seen: Seen) => unknown, site: object = {}, fields: Headers = {}) {
  origin = await startOrigin((_request, response, seen) => {
    const body = bodyOf(seen);
    if (body === undefined) response.writeHead(401).end();
    else response.writeHead(200, { 'cache-control': 'max-age=60', ...fields }).end(String(body));
  });
  const { rules = [] } = readSite({ id: 'www', hosts: ['*'], origin: origin.url, ...site });
  under = await startEdge({
    origin: origin.url,
    site: { rules },
    fill: () => ({ fill: async () => undefined }),
  });
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

const get = (path: string, headers: Headers = {}) => http({ url: under.url + path, headers });
const replicas = () => [...under.index.replicas.values()].flat();
const stored = (count: number) => expect.poll(() => replicas().length, { interval: 5 }).toBe(count);
const background = () => origin.seen.filter(({ headers }) => headers['sec-purpose'] === 'prefetch');

/** Leaves only what another PoP could get. */
async function dropParticular(): Promise<void> {
  for (const { key16, variant } of replicas())
    if (isParticular(variant)) await under.index.drop(key16, variant);
}

describe('A constant unknown header', () => {
  it('is named in Cache-Status without its value', async () => {
    await begin(() => 'file');
    for (const kind of ['fwd=uri-miss', 'hit']) {
      const { headers } = await get('/a', DIGEST);
      expect(headers['cache-status']).toMatch(new RegExp(`; ${kind}.*; unkeyed="x-digest"$`));
      expect(JSON.stringify(headers)).not.toMatch(/SHA-256|presage-(unkeyed|cleared)/);
      await stored(2);
    }
  });

  it('is cleared by one request without it', async () => {
    await begin(() => 'file');
    await get('/a', DIGEST);
    await stored(2);
    await dropParticular();
    for (const sent of [DIGEST, {}]) {
      const { headers } = await get('/a', sent);
      expect(headers['cache-status']).toContain('; hit');
      expect(headers['presage-cleared']).toBeUndefined();
    }
    expect(origin.seen).toHaveLength(2);
    expect(Object.keys(background()[0]?.headers ?? {}).join()).not.toMatch(/x-digest/);
  });

  it('is cleared for the form of a page that Next.js has asked for', async () => {
    await begin(
      ({ headers }) => (headers.rsc ? 'flight' : 'html'),
      {},
      { vary: 'rsc, next-router-prefetch' },
    );
    const sent = { rsc: '1', 'next-url': '/from' };
    await get('/a', sent);
    await stored(2);
    await dropParticular();
    expect((await get('/a', sent)).text).toBe('flight');
    expect(origin.seen).toHaveLength(2);
  });

  it('does not give the content of one key to another, even if anonymous clients get the same', async () => {
    await begin(({ headers }) => headers['x-api-key'] ?? 'ann');
    await get('/a', { 'x-api-key': 'ann' });
    await stored(2);
    expect((await get('/a', { 'x-api-key': 'bob' })).text).toBe('bob');
  });

  it.each([200, 304])('stays cleared for one key only after a background request gets %i', async (status) => {
    await begin(({ headers }) => headers['x-api-key'] ?? 'ann', {}, { etag: '"1"' });
    await get('/a', { 'x-api-key': 'ann' });
    await stored(2);
    const usual = origin.handler;
    origin.handler = (request, response, seen) =>
      status === 304 && seen.headers['if-none-match']
        ? void response.writeHead(304).end()
        : usual(request, response, seen);
    under.demand.push(61_000);
    await under.edge.replication.copy(under.site, replicas()[0]!, {
      source: 'plan',
      pace: async () => undefined,
    });
    expect(background()).toHaveLength(2);
    expect((await get('/a', { 'x-api-key': 'bob' })).text).toBe('bob');
  });

  it('is not taken for harmless on other URLs', async () => {
    await begin(({ url, headers }) => (url === '/me' ? (headers['x-api-key'] ?? 'guest') : 'public'));
    for (const [at, path] of ['/a', '/b', '/c'].entries()) {
      await get(path, { 'x-api-key': 'ann' });
      await stored(2 * at + 2);
    }
    await get('/me', { 'x-api-key': 'ann' });
    await expect.poll(() => background().length).toBe(4);
    expect((await get('/me', { 'x-api-key': 'bob' })).text).toBe('bob');
    expect((await get('/me')).text).toBe('guest');
  });

  it('causes only two requests without it if the origin needs it', async () => {
    await begin(({ url, headers }) => (url === '/last' ? 'public' : headers['x-api-key']));
    await Promise.all([1, 2, 3, 4, 5, 6].map((n) => get(`/${n}`, { 'x-api-key': 'ann' })));
    await expect.poll(() => background().length).toBe(2);
    await get('/last', DIGEST);
    await stored(8);
    expect(background()).toHaveLength(3);
  });
});

describe('harmlessHeaders', () => {
  const site = { rules: [{ path: ['/files/*'], harmlessHeaders: ['X-Dig*', '!referer'] }] };

  it('lets clients share a response from the first request on', async () => {
    await begin(() => 'file', site);
    expect((await get('/files/a', DIGEST)).headers['cache-status']).not.toContain('unkeyed');
    await stored(1);
    expect((await get('/files/a')).headers['cache-status']).toContain('; hit');
    expect(origin.seen.map(({ headers }) => headers['x-digest'])).toEqual([DIGEST['x-digest']]);
  });

  it('applies only to the paths of its rule, and can distrust a usual header', async () => {
    await begin(() => 'file', site);
    const sent = { ...DIGEST, referer: 'http://a/' };
    expect((await get('/other', sent)).headers['cache-status']).toContain('unkeyed="x-digest"');
    expect((await get('/files/a', sent)).headers['cache-status']).toContain('unkeyed="referer"');
  });
});
