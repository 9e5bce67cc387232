import { once } from 'node:events';
import { connect } from 'node:http2';
import { text } from 'node:stream/consumers';
import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { begin, end, get, origin, under } from './fill-fixture.ts';

afterEach(end);

const FRESH = { 'cache-control': 'max-age=600' };
async function read(path: string, headers = {}) {
  const { bytes } = await get(path, headers);
  await under.edge.fills.written();
  return String(bytes);
}
async function readWithCookieLines(cookie: string[]) {
  const session = connect(under.url);
  const stream = session.request({ ':path': '/a', cookie });
  await once(stream, 'response');
  const body = await text(stream);
  session.close();
  await under.edge.fills.written();
  return body;
}

describe.each([0, 1])('With %i threads, the cache', (threads) => {
  const echoes = (name: string, fields: object = FRESH, site = {}) =>
    begin(
      ({ headers }, response) => void response.writeHead(200, { ...fields }).end(headers[name] ?? 'guest'),
      { threads, site },
    );

  it('stores no response to a POST', async () => {
    await begin(
      ({ method }, response) =>
        void response.writeHead(200, { ...FRESH, 'content-location': '/a' }).end(method),
      { threads },
    );
    await (await request(`${under.url}/a`, { method: 'POST', body: 'pin=1' })).body.dump();
    await under.edge.fills.written();
    expect(await read('/a')).toBe('GET');
  });

  it('passes No-Vary-Search on without obeying it', async () => {
    const fields = { ...FRESH, 'no-vary-search': 'params=("token")' };
    await begin(({ url }, response) => void response.writeHead(200, fields).end(url), { threads });
    for (const path of ['/a?token=1', '/a?token=1', '/a', '/a?token=2']) expect(await read(path)).toBe(path);
    expect((await get('/a')).headers).toMatchObject(fields);
  });

  it('selects no variant by Content-Language', async () => {
    await echoes('accept-language', { ...FRESH, vary: 'Accept-Language', 'content-language': 'en' });
    for (const language of ['de', 'en'])
      expect(await read('/a', { 'accept-language': language })).toBe(language);
  });

  it('answers If-Modified-Since with 304 only for the date of its response', async () => {
    const day = (n: number) => new Date(Date.UTC(2020, 0, n)).toUTCString();
    await echoes('cookie', { ...FRESH, 'last-modified': day(2) });
    const statuses = [];
    for (const n of [3, 3, 2, 1]) statuses.push((await get('/a', { 'if-modified-since': day(n) })).status);
    expect(statuses).toEqual([200, 200, 304, 200]);
  });

  it.each(['_hjelp_session', '_pk_session', '_uetersen', '__utmost', '_gcl_login', '_gate'])(
    'takes the cookie %s for a session',
    async (name) => {
      await echoes('cookie');
      await read('/a', { cookie: `${name}=ann` });
      expect(await read('/a')).toBe('guest');
    },
  );

  it('keeps a session in the variant if another line of Cookie has markup', async () => {
    await echoes('cookie', FRESH, { rules: [{ name: 'site', stripCookies: true }] });
    await readWithCookieLines(['user=ann', 'note=<b>']);
    expect(await readWithCookieLines(['user=bob', 'note=<b>'])).not.toContain('ann');
  });

  it('accepts 180 lines of Cookie', async () => {
    await echoes('cookie');
    const cookies = Array.from({ length: 180 }, (_, n) => `c${n}=1`);
    expect(await readWithCookieLines(cookies)).toBe(cookies.join('; '));
  });

  it.each([
    ['s-maxage=0, stale-while-revalidate=60', {}],
    ['public, max-age=60, s-maxage=0, stale-while-revalidate=60', {}],
    ['public, stale-while-revalidate=60', {}],
    ['no-store', { 'cdn-cache-control': 'public, max-age=60' }],
    ['max-age=60', { 'cdn-cache-control': 's-maxage=60' }],
    ['public, max-age=60, no-cache', { 'cdn-cache-control': 'public, max-age=60' }],
    ['public, max-age=60, no-store, must-understand', {}],
  ])('does not share the response to a token with %s %j', async (control, fields) => {
    await echoes('authorization', { 'cache-control': control, ...fields });
    await read('/a', { authorization: 'Bearer ann' });
    expect([await read('/a'), origin.seen.length]).toEqual(['guest', 2]);
  });
});
