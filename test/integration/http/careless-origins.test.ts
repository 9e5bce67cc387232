import { gunzipSync, gzipSync } from 'node:zlib';
import { request } from 'undici';
import { afterEach, describe, expect, it } from 'vitest';
import { begin, end, get, held, origin, under } from './fill-fixture.ts';
import type { Handler } from './origin.ts';

type Headers = Record<string, string>;

const DAY = { 'cache-control': 'public, max-age=86400' };
const sends =
  (status: number, fields: Headers = {}, body = 'first'): Handler =>
  (_request, response) =>
    void response.writeHead(status, fields).end(body);
const text = async (headers: Headers = {}): Promise<string> => String((await get('/a', headers)).bytes);
const stored = (count: number) =>
  expect.poll(() => held('/a'), { interval: 2, timeout: 20_000 }).toHaveLength(count);

async function store(handler: Handler, headers: Headers = {}): Promise<void> {
  await begin(handler, { options: { staleIfErrorSeconds: 3600 } });
  await get('/a', headers);
  await stored(1);
}
afterEach(end);

describe.each([
  ['deleted', sends(404, {}, 'second')],
  ['behind a login', sends(302, { location: '/login' }, 'second')],
  ['behind a paywall', sends(402, {}, 'second')],
  ['private', sends(200, { 'cache-control': 'private' }, 'second')],
])('An expired page that is now %s', (how, withdrawn) => {
  it.each(['max-age=10', 'max-age=10, stale-while-revalidate=600'])(
    'does not return (%s)',
    async (control) => {
      await store(sends(200, { 'cache-control': control }));
      origin.handler = withdrawn;
      under.demand.push(20_000);
      await get('/a');
      await stored(0);
      origin.handler = sends(503, {}, 'down');
      expect(await text()).toBe('down');
    },
  );

  it.each([
    ['HEAD', {}],
    ['HEAD', { cookie: '_ga=1' }],
    ['GET', { 'cache-control': 'no-store' }],
  ])('does not return after a %s with %j', async (method, headers) => {
    await store(sends(200, { 'cache-control': 'max-age=10' }));
    under.demand.push(20_000);
    const visit = async () => (await request(`${under.url}/a`, { method, headers })).body.dump();
    await visit();
    expect(held('/a')).toHaveLength(1);
    origin.handler = withdrawn;
    await visit();
    await stored(0);
  });

  // A client's private page proves nothing about the public one, unless it could have replaced that.
  const afterOwn = how === 'private' ? 'first' : 'down';
  it.each<[Headers, string]>([
    [{ authorization: 'Bearer a' }, 'down'],
    [{ authorization: 'Bearer a', cookie: 'a=1' }, afterOwn],
    [{ 'x-key': 'a' }, afterOwn],
  ])('for a client with %j leaves "%s" for outages', async (headers, left) => {
    await store(sends(200, { 'cache-control': 'max-age=10' }));
    origin.handler = withdrawn;
    under.demand.push(20_000);
    expect(await text(headers)).toBe('second');
    origin.handler = sends(503, {}, 'down');
    expect(await text()).toBe(left);
  });

  it(`leaves "${afterOwn}" to a client that had a variant of its own`, async () => {
    const own = { 'x-key': 'a' };
    await store(sends(200, { 'cache-control': 'max-age=10' }, 'own'), own);
    origin.handler = sends(200, { 'cache-control': 'max-age=10' });
    await get('/a');
    await stored(2);
    origin.handler = withdrawn;
    under.demand.push(20_000);
    expect(await text(own)).toBe('second');
    origin.handler = sends(503, {}, 'down');
    expect(await text(own)).toBe(afterOwn);
  });
});

describe('An expired file in slices', () => {
  it('is no longer served while it is revalidated, once its ranges are private', async () => {
    const ranges = (control: string): Handler => {
      const fields = { 'cache-control': control, etag: '"1"', 'content-range': 'bytes 0-32767/9000000' };
      return sends(206, fields, 'x'.repeat(32_768));
    };
    const range = { range: 'bytes=0-32767' };
    await store(ranges('max-age=10, stale-while-revalidate=600'), range);
    origin.handler = ranges('private');
    under.demand.push(20_000);
    await get('/a', range);
    await stored(0);
  });
});

describe('An expired link', () => {
  it.each(['token=a', 'md5=a&expires=1', 'hdntl=a', 'verify=1-a', 'st=a&e=1'])(
    'with %s fails with its origin',
    async (query) => {
      await begin(sends(200, { 'cache-control': 'max-age=10' }), { options: { staleIfErrorSeconds: 3600 } });
      await get(`/a?${query}`);
      await expect.poll(() => held(`/a?${query}`), { interval: 2 }).toHaveLength(1);
      origin.handler = sends(503, {}, 'down');
      under.demand.push(20_000);
      expect((await get(`/a?${query}`)).status).toBe(503);
    },
  );
});

describe('An error with the lifetime of all responses', () => {
  it.each([406, 413, 429, 431])('stays with its client if it is %i', async (status) => {
    await begin(sends(status, DAY));
    await get('/a');
    origin.handler = sends(200, DAY, 'second');
    expect(await text()).toBe('second');
  });

  it.each([200, 503])('of the server gives way to a %i after a minute', async (status) => {
    await store(sends(500, DAY));
    origin.handler = sends(status, DAY, 'second');
    under.demand.push(61_000);
    expect(await text()).toBe('second');
  });

  it.each([302, 404])('does not turn credentials away with an anonymous client’s %i', async (status) => {
    await store(sends(status, DAY));
    origin.handler = sends(200, {}, 'second');
    expect([await text({ authorization: 'Bearer a' }), await text()]).toEqual(['second', 'first']);
  });

  describe.each<Headers>([{ 'x-app': '7' }, { origin: 'https://app.example' }])('for %o', (particular) => {
    it.each<Headers>([{ cookie: 'session=a' }, { authorization: 'Bearer a' }])(
      'does not turn %o away with a guest’s 302',
      async (credential) => {
        await begin(sends(302, DAY), { site: { rules: [{ name: 'all', stripCookies: true }] } });
        await get('/a', particular);
        await under.edge.fills.written();
        origin.handler = sends(200, {}, 'second');
        expect(await text({ ...particular, ...credential })).toBe('second');
        expect(await text(particular)).toBe('first');
      },
    );
  });
});

it.each<Headers>([
  { 'cache-control': 'no-store; no-transform' },
  { 'cache-control': 'max-age=60, no-cache must-revalidate' },
  { 'cache-control': 'public; max-age=0' },
  { pragma: 'no-cache' },
  { 'x-accel-expires': '0', ...DAY },
])('A rule’s lifetime does not overrule %o', async (fields) => {
  await begin(sends(200, fields), { site: { rules: [{ name: 'all', lifetime: '1h' }] } });
  await get('/a');
  origin.handler = sends(200, fields, 'second');
  expect(await text()).toBe('second');
});

it('A page keeps the nonce of its policy, although its ETag ignores that', async () => {
  let count = 0;
  await store(({ headers }, response) => {
    const nonce = `'nonce-${++count}'`;
    const fields = {
      'cache-control': 'stale-if-error=60',
      etag: 'W/"1"',
      'content-security-policy': `script-src ${nonce}`,
    };
    response.writeHead(headers['if-none-match'] ? 304 : 200, fields).end(nonce);
  });
  const { headers, bytes } = await get('/a');
  expect([headers['content-security-policy'], count]).toEqual([`script-src ${bytes}`, 2]);
});

describe.each(['application/activity+json', 'application/json', 'text/markdown'])(
  'A page that is also %s',
  (data) => {
    it.each([
      [data, 'text/html'],
      ['text/html', data],
    ])('is not served as %s to a client that prefers %s, even without Vary', async (first, second) => {
      const negotiate: Handler = ({ headers }, response) => {
        const [type = ''] = String(headers.accept).split(',');
        response.writeHead(200, { ...DAY, 'content-type': type }).end(type);
      };
      await store(negotiate, { accept: first });
      for (const type of [second, first, second])
        expect(await text({ accept: `${type}, */*;q=0.1` })).toBe(type);
    });
  },
);

it.each([50_000, 2_000_000])(
  'A range of %i bytes that was compressed after its cut is only passed on',
  async (size) => {
    const file = Buffer.alloc(size, 'words ');
    await begin(({ headers }, response) => {
      const [range, first = 0, last = size - 1] = /(\d+)-(\d+)?/.exec(headers.range ?? '') ?? [];
      const place = range && { 'content-range': `bytes ${first}-${last}/${size}` };
      response.writeHead(range ? 206 : 200, { ...DAY, ...place, etag: '"1"', 'content-encoding': 'gzip' });
      response.end(gzipSync(file.subarray(Number(first), Number(last) + 1)));
    });
    const read = async (more: Headers) =>
      gunzipSync((await get('/a', { 'accept-encoding': 'gzip', ...more })).bytes);
    expect(await read({ range: 'bytes=0-39999' })).toHaveLength(40_000);
    for (const more of [{ range: 'bytes=0-' }, {}]) expect((await read(more)).equals(file)).toBe(true);
  },
);

describe('An origin that only compares dates', () => {
  const dated =
    (year: string, repeatsDate = false): Handler =>
    (request, response) => {
      const date = { 'last-modified': new Date(year).toUTCString() };
      if (Date.parse(request.headers['if-modified-since'] ?? '') >= Date.parse(year))
        response.writeHead(304, repeatsDate ? date : {}).end();
      else response.writeHead(200, { ...date, 'cache-control': 'max-age=10, must-revalidate' }).end(year);
    };
  const textAfter = (minutes: number) => {
    under.demand.push(minutes * 60_000);
    return text();
  };
  const fullFetches = () =>
    origin.seen.filter(({ method, headers }) => method === 'GET' && !headers['if-modified-since']).length;

  it('hides a rollback only for the lifetime', async () => {
    await store(dated('2021'));
    origin.handler = dated('2019');
    expect(await textAfter(1)).toBe('2019');
  });

  it.each([false, true])('sends an unchanged file once (date in 304: %s)', async (repeatsDate) => {
    await store(dated('2021', repeatsDate));
    for (let turn = 0; turn < 6; turn += 1) expect(await textAfter(20)).toBe('2021');
    expect(fullFetches()).toBe(1);
  });
});
