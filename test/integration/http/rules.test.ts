import { parse } from 'smol-toml';
import { Client } from 'undici';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import type { FinishedRequest } from '../../../node/http/cache/observation.ts';
import { packHeaders } from '../../../node/http/semantics/client-headers.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { key16Of, type ResourceKey, type SiteId } from '../../../protocol/core/ids.ts';
import type { Part } from '../../../protocol/placement/replica-utility.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { hasLoopbackNetwork } from '../../support/system.ts';
import { type Handler, type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

type Headers = Record<string, string>;

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let site: Site;
let ordered: Part[];

/** Activates the keys of a `[[sites]]` table. */
function activate(toml: string): void {
  const { secret, accessKeys, ...written } = readSite({
    id: 'test',
    hosts: ['*'],
    origin: origin.url,
    ...parse(toml),
  });
  site = { ...written, secret: new Uint8Array(32) };
}

async function begin(toml: string, handler: Handler, setting: Partial<EdgeSetting> = {}) {
  ordered = [];
  origin = await startOrigin(handler);
  activate(toml);
  const deps = {
    site: () => site,
    prefetch: (parts: readonly Part[]) => void ordered.push(...parts),
    ...setting.deps,
  };
  under = await startEdge({ origin: origin.url, ...setting, deps });
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

/** An origin that shows the cookies of each request in its response. */
const sends =
  (fields: Headers = {}, status = 200): Handler =>
  ({ headers }, response) =>
    void response.writeHead(status, fields).end(`for ${headers.cookie ?? 'guests'}`);

async function send(path: string, headers: Headers = {}, init: RequestInit = {}) {
  const response = await fetch(under.url + path, { headers, redirect: 'manual', ...init });
  const [body, cache] = [await response.text(), response.headers.get('cache-status') ?? ''];
  if (cache.includes('; stored'))
    await expect.poll(() => under.index.replicas.size, { interval: 2 }).not.toBe(0);
  return { status: response.status, headers: Object.fromEntries(response.headers), body, cache };
}

const copy = (path: string, clientHeaders?: string) => {
  const key = `127.0.0.1:${under.port}${path}` as ResourceKey;
  return under.edge.replication.copy(
    site,
    { key, key16: key16Of(key, site.secret) },
    { source: 'plan', pace: async () => undefined, clientHeaders },
  );
};

const MINUTE = 'lifetime = "1m"';
const control = (value: string) => ({ 'cache-control': value });

describe('Lifetimes of rules', () => {
  it.each<[string, Headers, number, number, boolean]>([
    [MINUTE, {}, 200, 50, true],
    [MINUTE, {}, 200, 61, false],
    [MINUTE, {}, 301, 50, true],
    [MINUTE, {}, 404, 0, false],
    [MINUTE, {}, 302, 0, false],
    ['lifetime = { 404 = "10s" }', {}, 404, 5, true],
    [MINUTE, { age: '9000' }, 200, 50, true],
    [MINUTE, control('max-age=10'), 200, 20, false],
    [MINUTE, control('max-age=600'), 200, 100, true],
    [MINUTE, control('no-cache'), 200, 0, false],
    [MINUTE, control('private'), 200, 0, false],
    [MINUTE, { 'set-cookie': 'a=b' }, 200, 0, false],
    [`${MINUTE}\nignore = ["lifetime"]`, control('max-age=600'), 200, 100, false],
    [`${MINUTE}\nignore = ["lifetime"]`, control('no-cache, max-age=0'), 200, 50, true],
    [`${MINUTE}\nignore = ["lifetime"]`, control('no-store'), 200, 0, false],
    [`${MINUTE}\nignore = ["no-store"]`, control('no-store, private'), 200, 50, true],
    [`${MINUTE}\nignore = ["set-cookie"]`, { 'set-cookie': 'a=b' }, 200, 50, true],
    [
      'lifetime = "0s"\nignore = ["lifetime"]',
      control('max-age=9, stale-while-revalidate=99'),
      200,
      1,
      false,
    ],
    ['responseHeaders.cache-control = "max-age=60"', {}, 200, 0, false],
    ['', { 'surrogate-control': 'max-age=60+30', ...control('no-cache') }, 200, 50, true],
    ['', { 'surrogate-control': 'no-store', ...control('max-age=60') }, 200, 0, false],
    ['', { 'surrogate-control': 'max-age=60', 'cdn-cache-control': 'no-store' }, 200, 0, false],
    [
      '',
      { 'surrogate-control': 'content="ESI/1.0", max-age=60;other', ...control('private, max-age=60') },
      200,
      0,
      false,
    ],
  ])(
    '%j with %j and status %i, after %i s: reused is %s',
    async (toml, fields, status, seconds, isReused) => {
      await begin(toml, sends(fields, status));
      await send('/');
      under.demand.push(seconds * 1000);
      const { cache, headers } = await send('/');
      expect(cache.includes('; hit')).toBe(isReused);
      if (isReused) expect(headers['set-cookie']).toBeUndefined();
    },
  );

  it('name their rule in Cache-Status, and change without a purge', async () => {
    await begin('rules = [{ name = "pages", lifetime = "1m" }]', sends());
    expect((await send('/')).cache).toBe('"pop-1"; fwd=uri-miss; fwd-status=200; detail=pages; stored');
    under.demand.push(100_000);
    activate('rules = [{ name = "longer", lifetime = "1h" }]');
    expect((await send('/')).cache).toMatch(/^"pop-1"; hit; detail=longer; ttl=3[45]\d\d$/);
  });

  it('let a URL be replicated that could not be reused before', async () => {
    await begin('', sends());
    await send('/');
    activate(MINUTE);
    under.edge.rulesChanged('other' as SiteId);
    expect(await copy('/')).toBeUndefined();
    under.edge.rulesChanged(site.id);
    expect(await copy('/')).toMatchObject({ status: 200 });
  });

  it('do not outlast the token of a URL', async () => {
    await begin(MINUTE, sends());
    for (const _ of [1, 2]) await send('/file?token=a');
    expect(origin.seen).toHaveLength(2);
  });

  it('hold against a reload only if the rule ignores it', async () => {
    await begin(`${MINUTE}\nrules = [{ path = ["/firm"], ignore = ["reload"] }]`, sends());
    for (const path of ['/firm', '/firm', '/loose', '/loose']) await send(path, control('no-cache'));
    expect(origin.seen.map(({ url }) => url)).toEqual(['/firm', '/loose', '/loose']);
  });
});

describe('Personal pages under rules', () => {
  it('are not shared if a request has cookies, credentials or a POST', async () => {
    await begin(MINUTE, sends({ 'content-location': '/' }));
    await send('/', { cookie: 'user=ann' });
    expect((await send('/', { cookie: 'user=bob' })).body).toBe('for user=bob');
    expect((await send('/', { authorization: 'Bearer a' })).cache).toBe('"pop-1"; fwd=bypass; detail=site');
    expect((await send('/')).body).toBe('for guests');
    activate('key.cookies = []');
    origin.handler = sends({ 'content-location': '/new', ...control('max-age=60') });
    await send('/new', { cookie: 'user=ann' }, { method: 'POST', body: 'a' });
    expect(origin.seen.at(-1)?.headers.cookie).toBe('user=ann');
    expect((await send('/new')).body).toBe('for guests');
  });

  it('are not shared with a request that arrives after their rule was taken back', async () => {
    const late = Promise.withResolvers<void>();
    await begin(`${MINUTE}\nrequestHeaders.cookie = "user=ann"`, async (...exchange) => {
      if (origin.seen.length === 1) await late.promise;
      sends()(...exchange);
    });
    const before = send('/');
    await expect.poll(() => origin.seen).toHaveLength(1);
    activate(MINUTE);
    const after = send('/');
    await expect
      .poll(() => origin.seen)
      .toHaveLength(2)
      .finally(late.resolve);
    expect([(await before).body, (await after).body]).toEqual(['for user=ann', 'for guests']);
  });

  it('are not replicated under a rule that was removed after the replication was planned', async () => {
    await begin(`${MINUTE}\nrequestHeaders.cookie = "user=ann"`, sends());
    const copied = copy('/');
    activate(MINUTE);
    await copied.catch(() => undefined);
    expect(origin.seen).toEqual([]);
  });

  it('do not get a lifetime from a rule that is taken back while a request waits for the store', async () => {
    await begin('', sends({ etag: '"a"' }));
    await send('/', { cookie: 'user=ann' });
    activate(MINUTE);
    vi.spyOn(under.index, 'load').mockImplementationOnce(async (key16) => {
      activate('');
      return under.index.get(key16);
    });
    expect((await send('/')).body).toBe('for guests');
  });

  it('are not requested under a key that a new rule has ended', async () => {
    await begin(`${MINUTE}\nkey.query = ["v"]`, sends());
    expect(await copy('/?v=1')).toBeDefined();
    activate(`${MINUTE}\nkey.query = []`);
    expect(await copy('/?v=2')).toBeUndefined();
    expect(origin.seen).toHaveLength(1);
  });

  it('differ by the cookies and headers of the key, and by no others', async () => {
    await begin(`${MINUTE}\nkey = { cookies = ["lang", "t*"], headers = ["Accept"] }`, sends());
    expect((await send('/', { cookie: 'user=eve; lang=de' })).body).toBe('for user=eve; lang=de');
    const first = await send('/', { cookie: 'theme=a; lang=de' });
    expect(first).toMatchObject({ body: 'for lang=de; theme=a', headers: { vary: 'accept, cookie' } });
    expect((await send('/', { cookie: 'lang=de; theme=a; user=bob' })).cache).toContain('; hit');
    await send('/');
    expect((await send('/', { cookie: 'user=bob' })).body).toBe('for guests');
    await send('/', { accept: 'text/plain' });
    expect(origin.seen).toHaveLength(4);
  });

  it('keep the Vary of the origin through a 304 without one', async () => {
    await begin(`${MINUTE}\nkey.headers = ["accept"]`, sends({ etag: '"a"', vary: 'X-Device' }));
    await send('/');
    under.demand.push(61_000);
    origin.handler = sends({ etag: '"a"' }, 304);
    expect((await send('/')).headers.vary).toBe('X-Device, accept');
  });

  it('keep a range for its own variant', async () => {
    await begin(`${MINUTE}\nkey.cookies = ["lang"]`, ({ headers }, response) => {
      response.writeHead(206, { 'content-range': 'bytes 0-6/99999999999' }).end(headers.cookie);
    });
    for (const cookie of ['lang=de', 'lang=de', 'lang=en', 'lang=fr'])
      expect((await send('/', { cookie, range: 'bytes=0-6' })).body).toBe(cookie);
  });
});

describe('Requests under rules', () => {
  it('pass by the cache as they came, with the address of their client', async () => {
    await begin(
      `${MINUTE}\nkey = { cookies = [], query = [] }\nrules = [{ name = "session", cookie = ["user"], bypass = true }]`,
      sends(),
    );
    await send('/?a=1', { cookie: 'other=1' });
    const { body, cache } = await send('/?a=1', { cookie: 'other=1; user=ann' });
    expect([body, cache]).toEqual(['for other=1; user=ann', '"pop-1"; fwd=bypass; detail=session']);
    expect(origin.seen.map(({ url, headers }) => [url, headers['x-forwarded-for']])).toEqual([
      ['/?a=1', '127.0.0.1'],
      ['/?a=1', '127.0.0.1'],
    ]);
    expect((await send('/?b=2')).body).toBe('for guests');
  });

  it('reach the origin with the same path and headers, whoever sends them', async () => {
    await begin(
      `${MINUTE}
      requestHeaders = { X-Tenant = "7", referer = false }
      rules = [{ path = ["/img/*"], rewrite = "/static/$1" }]`,
      sends(),
    );
    const forged = { 'x-tenant': '8', x_tenant: '9', referer: 'http://a/' };
    await send('/img/a?v=1', forged);
    await copy('/img/b?v=1');
    await send('/img/c?v=1', forged, { method: 'DELETE' });
    expect(
      origin.seen.map(({ url, headers }) => [url, headers['x-tenant'], headers.x_tenant ?? headers.referer]),
    ).toEqual(['a', 'b', 'c'].map((name) => [`/static/${name}?v=1`, '7', undefined]));
    for (const path of ['/img/a?v=1', '/img/b?v=1']) expect((await send(path)).cache).toContain('; hit');
  });

  it('get fixed responses without the origin, which are reported with their rule', async () => {
    await begin(
      `responseHeaders.x-frame-options = "DENY"
      rules = [
        { name = "moved", path = ["/old/*"], respond = 308, location = "https://new.example/$1" },
        { name = "read-only", method = ["!GET", "!HEAD"], respond = 405 },
      ]`,
      sends(),
    );
    const finished: FinishedRequest[] = [];
    under.edge.recorder = {
      around: (_head, _startedAt, serve) => serve(),
      finished: (request) => void finished.push(request),
    };
    expect(await send('/old/a%20b?c=1')).toMatchObject({
      status: 308,
      cache: '"pop-1"; detail=moved',
      headers: { location: 'https://new.example/a%20b?c=1', 'x-frame-options': 'DENY' },
    });
    const smuggled = 'GET /smuggled HTTP/1.1\r\nHost: a\r\n\r\n';
    const head = `PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: ${smuggled.length}\r\n\r\n`;
    expect((await rawExchange(under.port, head + smuggled, 100)).match(/HTTP\/1\.1 \d+|no-store/g)).toEqual([
      'HTTP/1.1 405',
      'no-store',
    ]);
    expect(origin.seen).toEqual([]);
    expect(finished.map(({ status, rules }) => [status, rules])).toEqual([
      [308, ['moved']],
      [405, ['read-only']],
    ]);
  });

  it.runIf(hasLoopbackNetwork()).each([0, 1])(
    'are judged by their own address although their heads are equal (%i threads)',
    async (threads) => {
      await begin(`${MINUTE}\nrules = [{ from = ["127.0.0.2"], respond = 403 }]`, sends(), { threads });
      const from = async (localAddress: string) => {
        const client = new Client(under.url, { localAddress });
        const { statusCode, body } = await client.request({ path: '/', method: 'GET' });
        await body.dump();
        await client.close();
        return statusCode;
      };
      for (let round = 0; round < 5; round++)
        expect([await from('127.0.0.1'), await from('127.0.0.1'), await from('127.0.0.2')]).toEqual([
          200, 200, 403,
        ]);
    },
  );

  it('are not sent in the background for URLs that never use the cache', async () => {
    await begin(
      `${MINUTE}
      prefetch = true
      key.query = ["v", "live"]
      rules = [{ query = ["live"], bypass = true }, { path = ["/gone*"], respond = 410 }]`,
      (_, response) => {
        response.writeHead(200, { 'content-type': 'text/html' });
        response.end('<img src="/a.png?live"><img src="/gone.png"><img src="/b.png?v=1&t=2">');
      },
    );
    await send('/');
    await expect.poll(() => ordered.map(({ key }) => key.replace(/^[^/]*/, ''))).toEqual(['/b.png?v=1']);
    expect([await copy('/gone.png'), await copy('/a.png?live')]).toEqual([undefined, undefined]);
    expect(origin.seen).toHaveLength(1);
  });
});

describe('Responses under rules', () => {
  it('get the same headers as miss, hit and 304, and those of a new rule at once', async () => {
    const toml = `${MINUTE}\nresponseHeaders = { Surrogate-Key = false, via = false, x-served = "edge" }`;
    await begin(toml, sends({ 'surrogate-key': 'news', 'x-served': 'origin', etag: '"a"' }));
    for (const conditions of [{}, {}, {}, {}, { 'if-none-match': '"a"' }]) {
      const { headers } = await send('/', conditions);
      expect([headers['x-served'], headers['surrogate-key'], headers.via]).toEqual([
        'edge',
        undefined,
        undefined,
      ]);
    }
    expect([...under.index.replicas.values()].flat()).toMatchObject([{ tags: ['news'] }]);
    activate(MINUTE);
    expect(await send('/')).toMatchObject({
      cache: expect.stringContaining('; hit'),
      headers: { 'x-served': 'origin' },
    });
  });

  it('get no lease for a front if a request condition could change them', async () => {
    const shared: boolean[] = [];
    const leaseIssuer = {
      answerTest: () => undefined,
      invalidate: async () => undefined,
      issue: (_message: unknown, _response: unknown, sharedAs: unknown) => {
        shared.push(sharedAs !== undefined);
        return { mark: (_: number, head: readonly string[]) => [...head], end: () => undefined };
      },
    };
    const toml = `${MINUTE}\nrules = [{ path = ["/files/*"], bypass = false }, { cookie = ["user"], bypass = true }]`;
    await begin(toml, sends(), { options: { trusted: ['127.0.0.1'] }, deps: { leaseIssuer } });
    for (const path of ['/files/a', '/page']) await send(path);
    expect(shared).toEqual([true, false]);
  });
});

describe('Headers by type', () => {
  it.each<[number, Headers, string | undefined]>([
    [200, { 'content-type': 'text/html' }, 'no-cache'],
    [304, {}, undefined],
    [206, { 'content-type': 'multipart/byteranges; boundary=a' }, 'private'],
  ])('are not those of another type in a %i', async (status, fields, expected) => {
    await begin(
      `responseHeaders.Cache-Control = "max-age=999"
      rules = [{ type = ["text/html"], responseHeaders.Cache-Control = "no-cache" }]`,
      sends({ ...control('private'), ...fields }, status),
    );
    const { headers } = await send('/', { 'if-none-match': '"1"', range: 'bytes=0-1,5-6' });
    expect(headers['cache-control']).toBe(expected);
  });
});

describe('CORS', () => {
  const CORS = 'cors.origins = ["https://app.example"]';
  const FROM_APP = { origin: 'https://app.example' };

  it('shows a preflight nothing of the rules of a private site', async () => {
    await begin(`${CORS}\nprivate = true\nrules = [{ respond = 200, body = "secret" }]`, sends());
    const preflight = { ...FROM_APP, 'access-control-request-method': 'GET' };
    expect(await send('/', preflight, { method: 'OPTIONS' })).toMatchObject({ status: 204, body: '' });
  });

  it('lets a player on another website use what was prefetched for it', async () => {
    await begin(`${CORS}\n${MINUTE}`, sends());
    await copy('/1.ts', packHeaders(Object.entries(FROM_APP)));
    expect((await send('/1.ts', FROM_APP)).cache).toContain('; hit');
  });
});
