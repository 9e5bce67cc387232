import { request } from 'undici';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { EdgeOptions } from '../../../node/http/cache/context.ts';
import { type Key16, key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type Handler, type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;

const respondWith =
  (headers: Record<string, string | string[]>, body = 'hello', status = 200): Handler =>
  (_request, response) => {
    response.writeHead(status, { 'content-length': body.length, ...headers });
    response.end(body);
  };
/** Avoids `fetch`, which adds its own Cache-Control to conditional requests. */
const get = async (
  path: string,
  headers: Record<string, string> = {},
  method: 'GET' | 'HEAD' | 'POST' = 'GET',
) => {
  const response = await request(under.url + path, { method, headers });
  const text = await response.body.text();
  const fields = new Headers();
  for (const [name, value] of Object.entries(response.headers)) fields.set(name, String(value));
  return { status: response.statusCode, headers: fields, text: async () => text };
};
const begin = async (
  handler: Handler,
  options: Partial<EdgeOptions> = {},
  rest: Partial<EdgeSetting> = {},
) => {
  origin = await startOrigin(handler);
  under = await startEdge({ origin: origin.url, options, ...rest });
};
const keyOf = (path: string): Key16 =>
  key16Of(`127.0.0.1:${under.port}${path}` as ResourceKey, under.site.secret);
const stored = async (path: string) => {
  await expect.poll(() => under.index.get(keyOf(path)).length).toBeGreaterThan(0);
};

afterEach(async () => {
  await under.close();
  await origin.close();
});

describe('Cache with a fresh response', () => {
  beforeEach(() =>
    begin(
      respondWith({
        'cache-control': 'max-age=60',
        etag: '"v1"',
        'content-type': 'text/plain',
        'x-a': '1',
        age: '5',
        'surrogate-key': 'k1 k2',
      }),
    ),
  );

  it('serves the second request from the store with Age, Via and Cache-Status', async () => {
    const first = await get('/a?x=1');
    expect(await first.text()).toBe('hello');
    expect(first.headers.get('cache-status')).toBe('"pop-1"; fwd=uri-miss; fwd-status=200; stored');
    under.demand.push(10_000);
    await stored('/a?x=1');
    const second = await get('/a?x=1');
    expect(await second.text()).toBe('hello');
    expect(second.headers.get('cache-status')).toMatch(/^"pop-1"; hit; ttl=(?:[123]\d|4[0-5])$/);
    expect(Number(second.headers.get('age'))).toBeGreaterThanOrEqual(15);
    expect(second.headers.get('via')).toBe('1.1 pop-1');
    expect(second.headers.get('x-a')).toBe('1');
    expect(origin.seen).toHaveLength(1);
    expect(origin.seen[0]?.headers['cdn-loop']).toBe('presage; id=0; pop=pop-1');
    expect(
      under.observations.map(({ hit, status, bytes, query, shareable }) => [
        hit,
        status,
        bytes,
        query,
        shareable,
      ]),
    ).toEqual([
      ['miss', 200, 5, true, true],
      ['hit', 200, 5, true, true],
    ]);
    expect(under.index.get(keyOf('/a?x=1'))[0]?.tags).toEqual(['k1', 'k2']);
  });

  it('serves HEAD, conditional and range requests from the store', async () => {
    await get('/a');
    await stored('/a');
    const head = await get('/a', {}, 'HEAD');
    expect([head.status, head.headers.get('content-length'), await head.text()]).toEqual([200, '5', '']);
    expect((await get('/a', { 'if-none-match': '"v1"' })).status).toBe(304);
    expect((await get('/a', { 'if-none-match': '"v2"' })).status).toBe(200);
    expect((await get('/a', { 'if-match': '"v2"' })).status).toBe(412);
    const part = await get('/a', { range: 'bytes=1-2' });
    expect([part.status, part.headers.get('content-range'), await part.text()]).toEqual([
      206,
      'bytes 1-2/5',
      'el',
    ]);
    const suffix = await get('/a', { range: 'bytes=-2', 'if-range': '"v1"' });
    expect([suffix.status, await suffix.text()]).toEqual([206, 'lo']);
    expect((await get('/a', { range: 'bytes=-2', 'if-range': '"old"' })).status).toBe(200);
    const none = await get('/a', { range: 'bytes=-0' });
    expect([none.status, none.headers.get('content-range')]).toEqual([416, 'bytes */5']);
    const parts = await get('/a', { range: 'bytes=0-0,4-4' });
    expect(parts.status).toBe(206);
    const boundary = /boundary=(.*)/.exec(parts.headers.get('content-type') ?? '')?.[1];
    const text = await parts.text();
    expect(text.length).toBe(Number(parts.headers.get('content-length')));
    expect(text.split(`--${boundary}`).map((piece) => piece.split('\r\n\r\n')[1]?.trim())).toEqual([
      undefined,
      'h',
      'o',
      undefined,
    ]);
    expect(origin.seen).toHaveLength(1);
  });

  it('revalidates when the client sends no-cache', async () => {
    await get('/a');
    await stored('/a');
    origin.handler = (message, response) => {
      response.writeHead(message.headers['if-none-match'] === '"v1"' ? 304 : 200, {
        etag: '"v1"',
        'x-a': '2',
      });
      response.end();
    };
    const renewed = await get('/a', { 'cache-control': 'no-cache' });
    expect([await renewed.text(), renewed.headers.get('x-a')]).toEqual(['hello', '2']);
    expect(renewed.headers.get('cache-status')).toContain('fwd=request; fwd-status=304');
    expect((await get('/a')).headers.get('x-a')).toBe('2');
    expect(origin.seen).toHaveLength(2);
    expect(under.observations.at(-2)?.hit).toBe('revalidated');
  });

  it('revalidates after a soft purge and refetches after a hard purge', async () => {
    await get('/a');
    await stored('/a');
    under.index.purge(keyOf('/a'), true);
    origin.handler = (message, response) => {
      response.writeHead(message.headers['if-none-match'] ? 304 : 200, { 'cache-control': 'max-age=60' });
      response.end();
    };
    expect(await (await get('/a')).text()).toBe('hello');
    under.index.purge(keyOf('/a'));
    origin.handler = respondWith({ 'cache-control': 'max-age=60' }, 'new');
    expect(await (await get('/a')).text()).toBe('new');
    expect(origin.seen.map(({ headers }) => headers['if-none-match'])).toEqual([
      undefined,
      '"v1"',
      undefined,
    ]);
  });

  it('invalidates the target and same-host Location of a successful unsafe request', async () => {
    for (const path of ['/a', '/b', '/c']) {
      await get(path);
      await stored(path);
    }
    origin.handler = respondWith({}, 'failed', 500);
    expect((await get('/a', {}, 'POST')).status).toBe(500);
    expect(under.index.get(keyOf('/a'))).toHaveLength(1);
    origin.handler = respondWith(
      { location: '/b', 'content-location': 'http://elsewhere.example/c' },
      'done',
      201,
    );
    const done = await fetch(`${under.url}/a`, { method: 'PUT', body: 'some body' });
    expect([done.status, await done.text(), origin.seen.at(-1)?.body]).toEqual([201, 'done', 'some body']);
    expect(under.index.get(keyOf('/a'))).toHaveLength(0);
    expect(under.index.get(keyOf('/b'))).toHaveLength(0);
    expect(under.index.get(keyOf('/c'))).toHaveLength(1);
    expect(under.observations.at(-1)).toMatchObject({ hit: 'pass', shareable: false });
  });

  it('never contacts the origin for only-if-cached', async () => {
    expect((await get('/a', { 'cache-control': 'only-if-cached' })).status).toBe(504);
    await get('/a');
    await stored('/a');
    expect((await get('/a', { 'cache-control': 'only-if-cached' })).status).toBe(200);
    expect(origin.seen).toHaveLength(1);
  });
});

describe('Cache with a stale response', () => {
  it('serves the stale response during revalidation', async () => {
    await begin(respondWith({ 'cache-control': 'max-age=1, stale-while-revalidate=60' }, 'old'));
    await get('/a');
    await stored('/a');
    under.demand.push(2000);
    origin.handler = respondWith({ 'cache-control': 'max-age=60' }, 'new');
    const stale = await get('/a');
    expect([await stale.text(), stale.headers.get('cache-status')]).toEqual([
      'old',
      expect.stringContaining('hit'),
    ]);
    await expect.poll(async () => (await get('/a')).text()).toBe('new');
    expect(origin.seen).toHaveLength(2);
    expect(under.observations[1]?.hit).toBe('stale');
  });

  it.each([
    ['a closed connection', ((_request, response) => void response.destroy()) as Handler],
    ['a 503', respondWith({}, 'down', 503)],
  ])('serves the stale response when the origin fails with %s', async (_how, failing) => {
    await begin(respondWith({ 'cache-control': 'max-age=1' }, 'old'), { staleIfErrorSeconds: 100 });
    await get('/a');
    await stored('/a');
    under.demand.push(50_000);
    origin.handler = failing;
    const stale = await get('/a');
    expect([stale.status, await stale.text()]).toEqual([200, 'old']);
    expect(stale.headers.get('cache-status')).toMatch(
      /^"pop-1"; fwd=stale(?:; fwd-status=503)?; detail=ORIGIN_UNREACHABLE; ttl=-\d+$/,
    );
    under.demand.push(100_000);
    expect((await get('/a')).status).toBeGreaterThanOrEqual(502);
  });

  it.each(['must-revalidate', 'proxy-revalidate', 's-maxage=1'])(
    'returns 502 instead of a stale response with %s',
    async (directive) => {
      await begin(respondWith({ 'cache-control': `max-age=1, ${directive}`, etag: '"a"' }, 'old'));
      await get('/a');
      await stored('/a');
      under.demand.push(2000);
      origin.handler = (_request, response) => void response.destroy();
      const failed = await get('/a');
      expect(failed.status).toBe(502);
      expect(failed.headers.get('proxy-status')).toMatch(/^"pop-1"; error=connection_terminated$/);
      expect(await failed.text()).toContain('ORIGIN_UNREACHABLE');
    },
  );

  it('returns 502 instead of a soft-purged response', async () => {
    await begin(respondWith({ 'cache-control': 'max-age=600' }, 'old'));
    await get('/a');
    await stored('/a');
    under.index.purge(keyOf('/a'), true);
    origin.handler = (_request, response) => void response.destroy();
    expect((await get('/a')).status).toBe(502);
  });
});

describe('Vary', () => {
  it('stores variants separately and matches languages in any case', async () => {
    await begin((message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', vary: 'Accept-Language' });
      response.end(message.headers['accept-language'] ?? 'none');
    });
    const text = async (language?: string) =>
      (await get('/a', language === undefined ? {} : { 'accept-language': language })).text();
    expect(await text('de')).toBe('de');
    expect(await text('en')).toBe('en');
    expect(await text('DE')).toBe('de');
    expect(await text('en')).toBe('en');
    await expect.poll(() => under.index.get(keyOf('/a')).length).toBe(2);
    expect(origin.seen).toHaveLength(2);
  });
});

describe('Variant limits', () => {
  it('limits the number of variants and the length of their keys', async () => {
    await begin((message, response) => {
      response
        .writeHead(200, { 'cache-control': 'max-age=60', vary: 'x-a' })
        .end(String(message.headers['x-a']));
    });
    await get('/a', { 'x-a': 'popular' });
    for (let n = 0; n < 40; n++) {
      await get('/a', { 'x-a': String(n) });
      under.demand.push(100);
      await get('/a', { 'x-a': 'popular' });
    }
    expect(origin.seen).toHaveLength(41);
    await expect.poll(() => under.index.get(keyOf('/a')).length).toBe(32);
    const long = 'x'.repeat(5000);
    expect(await (await get('/a', { 'x-a': long })).text()).toBe(long);
    expect(under.index.get(keyOf('/a')).every(({ variant }) => variant.length < 1024)).toBe(true);
  });
});

describe('Uncacheable responses', () => {
  it.each([
    ['no-store', {}, { 'cache-control': 'no-store' }],
    ['private', {}, { 'cache-control': 'private, max-age=60' }],
    ['no caching headers', {}, {}],
    ['Authorization', { authorization: 'Basic x' }, { 'cache-control': 'max-age=60' }],
    ['Vary: *', {}, { 'cache-control': 'max-age=60', vary: '*' }],
  ] as [string, Record<string, string>, Record<string, string>][])(
    'does not store a response with %s',
    async (_why, request, response) => {
      await begin(respondWith(response));
      for (let n = 0; n < 2; n++) expect(await (await get('/a', request)).text()).toBe('hello');
      expect(origin.seen).toHaveLength(2);
      expect(under.blobs.usage().contents).toBe(0);
      expect(under.index.replicas.size).toBe(0);
      expect(under.observations[1]?.hit).toBe('pass');
    },
  );

  it('does not store a body that is delimited by closing the connection', async () => {
    await begin((_request, response) => {
      response.socket?.end('HTTP/1.0 200 OK\r\ncache-control: max-age=60\r\n\r\nhalf of it');
    });
    expect(await (await get('/a')).text()).toBe('half of it');
    await get('/a');
    expect(origin.seen).toHaveLength(2);
    expect(under.blobs.usage().contents).toBe(0);
    expect(under.index.replicas.size).toBe(0);
  });

  it('does not store a response whose headers exceed the limit once Date is added', async () => {
    const value = 'x'.repeat(65_490);
    await begin((_request, response) => {
      response.socket?.end(
        `HTTP/1.1 200 OK\r\ncontent-length: 0\r\ncache-control: max-age=60\r\nx-long: ${value}\r\n\r\n`,
      );
    });
    for (let n = 1; n <= 2; n += 1) {
      expect(await rawExchange(under.port, 'GET /a HTTP/1.1\r\nHost: a.test\r\n\r\n')).toContain(value);
      expect(origin.seen).toHaveLength(n);
    }
    expect(under.index.replicas.size).toBe(0);
  });

  it('proxies complete and range requests for a body above the size limit', async () => {
    const big = 'x'.repeat(3_000_000);
    await begin(
      (message, response) => {
        if (message.headers.range === 'bytes=0-9')
          response
            .writeHead(206, { 'content-range': 'bytes 0-9/3000000', 'content-length': '10' })
            .end(big.slice(0, 10));
        else
          response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': big.length }).end(big);
      },
      { maxObjectBytes: 1_000_000 },
    );
    const range = await get('/a', { range: 'bytes=0-9' });
    expect([range.status, await range.text()]).toEqual([206, 'xxxxxxxxxx']);
    expect((await (await get('/a')).text()).length).toBe(big.length);
    expect(under.blobs.usage().contents).toBe(0);
    expect(under.index.replicas.size).toBe(0);
  });
});

describe('Origin requests', () => {
  it('omits unkeyed headers and conditions from a fill', async () => {
    await begin(respondWith({ 'cache-control': 'max-age=60', etag: '"a"' }));
    const headers = {
      'x-forwarded-host': 'evil.example',
      'x-original-url': '/admin',
      'presage-purpose': 'audit',
      forwarded: 'for=1.2.3.4',
      'if-none-match': '"zzz"',
      'x-request-id': 'kept',
    };
    expect((await get('/a?presage-signature=s', headers)).status).toBe(200);
    const [seen] = origin.seen;
    expect(seen?.url).toBe('/a');
    expect(seen?.headers).toMatchObject({
      'x-forwarded-host': `127.0.0.1:${under.port}`,
      'x-request-id': 'kept',
    });
    for (const name of ['x-original-url', 'presage-purpose', 'forwarded', 'if-none-match'])
      expect(seen?.headers).not.toHaveProperty(name);
  });
});
