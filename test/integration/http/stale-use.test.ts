import { afterEach, describe, expect, it } from 'vitest';
import { elapse } from '../../support/real-time.ts';
import { begin, end, get, held, origin, under } from './fill-fixture.ts';
import type { Handler } from './origin.ts';

afterEach(end);

const ANN = { cookie: 'session=ann' };
const RULED = { lifetime: '1m' };
/** The origin vouches for more than the rule allows, which is all that may be served stale by default. */
const CAPPED = { rule: { maxLifetime: '0s' }, fields: { 'cache-control': 'max-age=600', etag: '"1"' } };
/** Threads do not follow the clock of a test, so these responses arrive expired. */
const EXPIRED = { 'cache-control': 'max-age=1', age: '5' };
const sends =
  (status: number, fields = {}, body = 'old'): Handler =>
  (_, response) =>
    void response.writeHead(status, fields).end(body);
const text = async (headers = {}) => String((await get('/a', headers)).bytes);

describe.each([0, 1])('With %i threads', (threads) => {
  async function store({
    rule,
    fields,
    headers,
    chosen,
    lateMs = 60_000,
  }: {
    rule?: object;
    fields?: object;
    headers?: object;
    chosen?: number;
    lateMs?: number;
  }) {
    await begin(sends(200, { ...EXPIRED, ...fields }), {
      threads,
      site: { rules: rule ? [{ name: 'site', ...rule }] : [] },
      options: { staleIfErrorSeconds: chosen, collapseTimeoutMs: lateMs / 3 },
      originOptions: { responseTimeoutMs: lateMs, passTimeoutMs: 3_600_000 },
    });
    await text(headers);
    await expect.poll(() => held('/a'), { interval: 2 }).toHaveLength(1);
  }
  /** Lets the origin answer only once the returned function is called. */
  function holdBack(fields: object) {
    const gate = Promise.withResolvers<void>();
    origin.handler = (...args) => gate.promise.then(() => sends(200, fields, 'new')(...args));
    return gate.resolve;
  }
  const own = { fields: { vary: 'cookie' }, headers: ANN };
  const granted = { 'cache-control': 'max-age=1, stale-if-error=600' };

  it.each<[string, Parameters<typeof store>[0], number, number]>([
    ['without a rule', {}, 503, 429],
    ['under a lifetime for errors only', { rule: { lifetime: { 404: '1m' } } }, 503, 429],
    ['under a lifetime', { rule: RULED }, 503, 429],
    [
      'that only maxLifetime has ended',
      { rule: { maxLifetime: '0s' }, fields: { 'cache-control': 'max-age=600', etag: '"1"' } },
      200,
      429,
    ],
    ['with stale-if-error', { fields: granted }, 200, 429],
    ['under http.staleIfError', { chosen: 600 }, 200, 200],
    ['under staleIfError', { rule: { staleIfError: '1h' } }, 200, 200],
    ['for a session', { ...own, rule: RULED, chosen: 600 }, 503, 429],
    ['for an API key', { headers: { 'x-key': 'a' }, rule: RULED, chosen: 600 }, 503, 429],
    ['for an address', { fields: { vary: 'x-forwarded-for' }, chosen: 600 }, 503, 429],
    ['for a session, with stale-if-error', { ...own, fields: { ...own.fields, ...granted } }, 200, 429],
    ['for a session, under staleIfError', { ...own, rule: { staleIfError: '1h' } }, 200, 200],
  ])('an expired response %s meets a 503 and a 429', async (_, setting, ...expected) => {
    await store(setting);
    const statuses = [];
    for (const status of [503, 429]) {
      origin.handler = sends(status);
      statuses.push((await get('/a', { ...setting.headers })).status);
    }
    expect(statuses).toEqual(expected);
  });

  it.each([ANN, { authorization: 'Bearer a' }, { 'x-key': 'a' }])('%j gets its own 429', async (headers) => {
    await store({ fields: granted });
    origin.handler = sends(429, { 'cache-control': 'private' });
    expect((await get('/a', headers)).status).toBe(429);
  });

  it.each([{}, { cookie: '_ga=1' }])('a late fetch for %j goes on, and renews the page', async (headers) => {
    await store({ chosen: 600, lateMs: 50 });
    const release = holdBack({ 'cache-control': 'max-age=600' });
    expect(await text(headers)).toBe('old');
    release();
    await expect.poll(() => String(held('/a')[0]?.headers)).toContain('max-age=600');
    expect([await text(headers), origin.seen.length]).toEqual(['new', 2]);
  });

  it.each([
    [{}, 200],
    [{}, 403],
    [{ cookie: '_ga=1' }, 200],
    [{ cookie: '_ga=1' }, 403],
  ])('a late fetch for %j does not undo a newer %i', async (headers, status) => {
    await store({ chosen: 600, lateMs: 50 });
    const release = holdBack({ 'cache-control': 'max-age=600' });
    expect(await text(headers)).toBe('old');
    await expect.poll(() => origin.seen).toHaveLength(2);
    origin.handler = sends(status, { 'cache-control': 'max-age=600' }, 'newest');
    await expect.poll(() => text(headers)).toBe('newest');
    release();
    await elapse(200, 'silence');
    expect(await text(headers)).toBe('newest');
  });

  it('a client that has joined a hanging refresh gets the stale page once its own fetch is late', async () => {
    await store({ chosen: 600, lateMs: 600 });
    const release = holdBack({ 'cache-control': 'max-age=600' });
    const refreshed = Promise.allSettled([under.edge.refresher.refreshOnBehalf(under.site, held('/a')[0]!)]);
    await expect.poll(() => origin.seen, { interval: 2 }).toHaveLength(2);
    expect(await text()).toBe('old');
    release();
    await refreshed;
  });

  it('a session waits for its own response while guests get the stale one', async () => {
    await store({ ...CAPPED, lateMs: 50 });
    const release = holdBack({ 'cache-control': 'private' });
    const first = text(ANN);
    await expect.poll(() => origin.seen).toHaveLength(2);
    expect(await text()).toBe('old');
    const second = text({ 'x-key': 'a' });
    await expect.poll(() => origin.seen).toHaveLength(4);
    release();
    expect([await first, await second]).toEqual(['new', 'new']);
  });

  const swr = { 'cache-control': 'max-age=1, stale-while-revalidate=600' };
  it.each<[string, Parameters<typeof store>[0], number]>([
    ['the page of guests may be stale', { fields: swr }, 200],
    ['its own page may be stale', { ...own, fields: { ...swr, vary: 'cookie' } }, 200],
    ['a stale page replaces the error', { chosen: 600 }, 503],
    [
      'the origin authorizes a hit',
      { rule: { authorize: 'origin' }, fields: { 'cache-control': 'max-age=600' } },
      200,
    ],
  ])('a client gets its new session if %s', async (_, setting, status) => {
    await store(setting);
    origin.handler = sends(status, { 'set-cookie': 'session=next' });
    expect(await get('/a', ANN)).toMatchObject({ status: 200, headers: { 'set-cookie': 'session=next' } });
  });

  it('a session is not sent again after a 304 with another ETag has replaced it', async () => {
    await store({ ...own, fields: { vary: 'cookie', etag: '"1-gzip"' } });
    origin.handler = sends(304, { etag: '"1"', 'set-cookie': 'session=next' });
    expect(await get('/a', ANN)).toMatchObject({ status: 200, headers: { 'set-cookie': 'session=next' } });
    expect(origin.seen).toHaveLength(2);
  });

  it.each([
    [['keyed=1; Path=/'], 'keyed=1; other=1'],
    [['keyed=2', 'other=2'], 'keyed=1; other=1'],
    [['keyed=2'], 'keyed=1'],
    [['keyed=2', 'csrf=1'], 'keyed=1'],
  ])('a stripped request that is answered with %j gets the response to %s', async (cookies, expected) => {
    const cookie = 'keyed=1; other=1';
    await begin(
      (seen, response) => void response.writeHead(200, { 'set-cookie': cookies }).end(seen.headers.cookie),
      {
        threads,
        site: { rules: [{ name: 'site', stripCookies: true, key: { cookies: ['keyed'] } }] },
      },
    );
    expect([await text({ cookie }), await text({ cookie })]).toEqual([expected, cookie]);
  });

  it('an authorized client gets the session that comes with an error', async () => {
    await store({ rule: { authorize: 'origin', ...RULED }, headers: ANN });
    origin.handler = sends(503, { 'set-cookie': 'session=next' });
    expect((await get('/a', ANN)).headers['set-cookie']).toBe('session=next');
  });

  it.each([
    [{ cookie: '_ga=1' }, RULED],
    [ANN, { stripCookies: true }],
  ])('%j does not wait for a revalidation under %j', async (headers, rule) => {
    await store({ fields: swr, rule });
    const release = holdBack({ 'cache-control': 'max-age=600' });
    expect(await text(headers)).toBe('old');
    release();
    await expect.poll(() => text(headers)).toBe('new');
  });
});
