import { afterEach, describe, expect, it, vi } from 'vitest';
import { isParticular } from '../../../protocol/core/replica.ts';
import type { Part } from '../../../protocol/placement/replica-utility.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type Handler, type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

const FRESH = { 'cache-control': 'max-age=60' };

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let ordered: Part[];

async function begin(handler: Handler, setting: Partial<EdgeSetting> = {}) {
  ordered = [];
  origin = await startOrigin(handler);
  under = await startEdge({
    origin: origin.url,
    deps: { prefetch: (parts) => void ordered.push(...parts) },
    ...setting,
    site: { prefetch: true, ...setting.site },
    options: { staleIfErrorSeconds: 3600, ...setting.options },
  });
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

const sends =
  (fields: Record<string, string>, body = 'body'): Handler =>
  (_request, response) =>
    void response.writeHead(200, fields).end(body);
const send = (request: string, fields: string[] = [], body = '') =>
  rawExchange(
    under.port,
    `${[`${request} HTTP/1.1`, 'Host: www.example', ...fields, 'Connection: close'].join('\r\n')}\r\n\r\n${body}`,
    5_000,
  );
const get = (target: string, ...fields: string[]) => send(`GET ${target}`, fields);
const variants = () => [...under.index.replicas.values()].flat();
const stored = (count: number) => expect.poll(() => variants().length, { interval: 5 }).toBe(count);
const prefetch = (part: Part) =>
  under.edge.replication.copy(under.site, part, {
    source: 'plan',
    pace: async () => undefined,
    fields: part.fields,
    clientHeaders: part.clientHeaders,
  });

describe('Once', () => {
  it.each([
    ['no-store', { 'cache-control': 'no-store' }],
    ['no lifetime', { etag: '"a"' }],
  ])('keeps the URL of a response with %s from other PoPs', async (_, fields) => {
    await begin(sends(fields));
    await get('/logout');
    await expect.poll(() => under.observations).toMatchObject([{ shareable: false }]);
  });

  it('does not repeat an uncacheable request because a purge arrived meanwhile', async () => {
    await begin(async (_request, response) => {
      for (const { key16 } of under.observations) under.index.purge(key16);
      response.writeHead(200, { 'cache-control': 'no-store' }).end();
    });
    for (let round = 0; round < 2; round += 1) await get('/vote');
    expect(origin.seen).toHaveLength(2);
  });

  it('gives a 304 with no-store to its client, and does not freshen the stored response with it', async () => {
    await begin(sends({ ...FRESH, etag: '"a"' }));
    await get('/a');
    await stored(1);
    under.demand.push(61_000);
    origin.handler = ({ headers }, response) =>
      void response
        .writeHead(headers['if-none-match'] ? 304 : 200, {
          'cache-control': 'max-age=60, no-store',
          'content-length': 4,
        })
        .end('body');
    for (let round = 0; round < 2; round += 1) expect(await get('/a')).toMatch(/no-store.*body$/s);
    expect(origin.seen).toHaveLength(3);
  });

  it.each([4, 3_000_000])('does so too for the variant of an unknown header, with %i bytes', async (size) => {
    const body = 'b'.repeat(size);
    await begin(sends({ ...FRESH, etag: '"a"' }, body));
    const request = () => fetch(`${under.url}/a`, { headers: { 'x-app-version': '7' } });
    await (await request()).text();
    await stored(1);
    under.demand.push(61_000);
    origin.handler = ({ headers }, response) =>
      void response
        .writeHead(headers['if-none-match'] ? 304 : 200, { 'cache-control': 'private', etag: '"a"' })
        .end(body);
    const confirmed = await request();
    expect((await confirmed.text()) === body).toBe(true);
    expect(confirmed.headers.get('cache-status')).toContain('fwd-status=304');
    expect(origin.seen.map(({ headers }) => headers['if-none-match'])).toEqual([undefined, '"a"']);
  });

  it('stops prefetching a pattern of URLs that cannot be stored', async () => {
    await begin(({ url }, response) => {
      if (url?.startsWith('/view')) response.writeHead(200, { 'cache-control': 'no-store' }).end();
      else
        response
          .writeHead(200, { ...FRESH, 'content-type': 'text/html' })
          .end(`<img src="/view.gif?n=${url}"><img src="${url}.png">`);
    });
    for (let page = 0; page < 5; page += 1) {
      await get(`/${page}`);
      await expect.poll(() => ordered.at(-1)?.key).toBe(`www.example/${page}.png`);
      for (const part of ordered.splice(0)) if (part.key.includes('view')) await prefetch(part);
      await get(`/view.gif?n=/${page}`);
    }
    const background = origin.seen.filter(({ headers }) => headers['sec-purpose'] === 'prefetch');
    expect(background.map(({ url, headers }) => [url, headers['user-agent']])).toEqual([
      ['/view.gif?n=/0', 'Presage'],
    ]);
  });

  it('sends no background request if the operator has switched that off', async () => {
    await begin(sends({ ...FRESH, 'content-type': 'text/html' }, '<img src="/a.png">'), {
      options: { makesBackgroundRequests: false },
    });
    for (const id of [1, 2, 3]) await get('/a', `X-Trace: ${id}`);
    await get('/a');
    await stored(4);
    expect(
      await prefetch({
        ...under.observations[0]!,
        site: under.site.id,
        kind: 'parts',
        isLocal: false,
        fields: [],
      }),
    ).toBeUndefined();
    expect([ordered, origin.seen.length]).toEqual([[], 4]);
  });

  it('does not let requests wait for each other if similar URLs could not be stored', async () => {
    await begin(sends({ 'cache-control': 'no-store' }));
    for (let n = 0; n < 8; n += 1) await get(`/search?q=${n}`);
    const both = Promise.withResolvers<void>();
    origin.handler = async (_request, response) => {
      if (origin.seen.length === 10) both.resolve();
      await both.promise;
      response.writeHead(200, { 'cache-control': 'no-store' }).end();
    };
    for (const answer of await Promise.all([get('/search?q=new'), get('/search?q=new')]))
      expect(answer).toContain('200 OK');
  });
});

describe('Own', () => {
  it('gives a page with a lifetime of zero only to the request for which a 304 has confirmed it', async () => {
    const held = Promise.withResolvers<void>();
    await begin(
      async ({ headers }, response) => {
        const etag = `"${headers.referer}"`;
        if (headers['if-none-match'] !== etag)
          return void response.writeHead(200, { etag }).end(headers.referer);
        await held.promise;
        response.writeHead(304, { etag }).end();
      },
      { site: { rules: [{ name: 'all', lifetime: '0s' }] } },
    );
    await get('/me', 'Referer: ann');
    await stored(1);
    // As after a restart, the PoP no longer knows that requests for the page must not collapse.
    under.edge.rulesChanged(under.site.id);
    const ann = get('/me', 'Referer: ann');
    await expect.poll(() => origin.seen).toHaveLength(2);
    const load = vi.spyOn(under.index, 'load');
    const bob = get('/me', 'Referer: bob');
    await expect.poll(() => load.mock.calls).not.toEqual([]);
    held.resolve();
    expect(await ann).toMatch(/fwd-status=304.*\r\nann$/s);
    expect(await bob).toMatch(/\r\nbob\r\n/);
  });

  const byKey: Handler = ({ headers }, response) =>
    void response.writeHead(headers['x-api-key'] ? 200 : 401, FRESH).end(`for ${headers['x-api-key']}`);

  it('gives each API key its own response, although a 401 is stored', async () => {
    await begin(byKey);
    expect(await get('/data')).toContain('401');
    for (const key of ['ann', 'bob', 'ann', 'bob'])
      expect(await get('/data', `X-Api-Key: ${key}`)).toContain(`for ${key}`);
    expect(origin.seen).toHaveLength(3);
    expect(JSON.stringify(variants().map(({ variant }) => variant))).not.toContain('ann');
  });

  it('shares a response once two values of an unknown header have had the same body', async () => {
    await begin(sends(FRESH));
    await get('/a', 'X-Trace: 1');
    await stored(1);
    await get('/a', 'X-Trace: 2');
    await stored(3);
    expect(await get('/a', 'X-Trace: 3')).toContain('; hit');
    expect(origin.seen.map(({ headers }) => headers['x-trace'])).toEqual(['1', '2', undefined]);
  });

  it('keeps no common variant if the origin sends another body without the header', async () => {
    await begin(
      ({ headers }, response) =>
        void response.writeHead(200, FRESH).end(headers['x-api-key'] ? 'member' : 'guest'),
    );
    for (const key of [1, 2, 3, 4]) {
      expect(await get('/a', `X-Api-Key: ${key}`)).toContain('member');
      await stored(key);
    }
    expect(origin.seen).toHaveLength(5);
    expect(variants().every(({ variant }) => isParticular(variant))).toBe(true);
  });

  it('does not serve a response that was fetched without Origin to a request for another origin', async () => {
    await begin(
      ({ headers }, response) =>
        void response
          .writeHead(200, { ...FRESH, ...(headers.origin && { 'access-control-allow-origin': '*' }) })
          .end(),
    );
    await get('/font');
    await stored(1);
    expect(await get('/font', 'Origin: http://www.example')).toContain('; hit');
    expect(await get('/font', 'Origin: https://app.example')).toContain('access-control-allow-origin');
  });

  it('prefetches with the Origin and the codings of the client', async () => {
    await begin(
      sends(
        { ...FRESH, 'content-type': 'application/vnd.apple.mpegurl', 'access-control-allow-origin': '*' },
        '#EXTM3U\n#EXTINF:2,\na.ts\n#EXT-X-ENDLIST\n',
      ),
    );
    // The first response is not shared, and so may be personal.
    for (const cookie of ['Cookie: a=1', 'Cookie: a=2'])
      await get('/v.m3u8', 'Origin: https://app.example', 'Accept-Encoding: gzip', cookie);
    await expect.poll(() => ordered).toHaveLength(1);
    await prefetch(ordered[0]!);
    expect(origin.seen[2]?.headers).toMatchObject({
      origin: 'https://app.example',
      'accept-encoding': 'gzip',
    });
    expect(origin.seen[2]?.headers.cookie).toBeUndefined();
  });

  it.each([
    ['Cookie: session=1', {}],
    ['X-Api-Key: 1', {}],
    ['Accept: */*', { 'cache-control': 'private' }],
    ['Accept: */*', { 'cache-control': 'no-store' }],
    ['Accept: */*', { 'cache-control': 'no-cache' }],
    ['Accept: */*', { 'set-cookie': 'a=1' }],
  ])('prefetches no parts of a personal page for a client with %s and %j', async (field, own) => {
    await begin(
      ({ url }, response) =>
        void response
          .writeHead(200, { 'content-type': 'text/html', ...(url === '/member' ? own : FRESH) })
          .end(`<img src="${url}.png">`),
    );
    await get('/member', field);
    await get('/guest');
    await expect.poll(() => ordered.map(({ key }) => key)).toEqual(['www.example/guest.png']);
  });

  it('does not serve a coding that the client has excluded, even without Vary', async () => {
    await begin(({ headers }, response) => {
      const coding = headers['accept-encoding']?.includes('gzip') && { 'content-encoding': 'gzip' };
      response.writeHead(200, { ...FRESH, ...coding }).end('body');
    });
    await get('/a', 'Accept-Encoding: gzip');
    await stored(1);
    expect(await get('/a', 'Accept-Encoding: identity')).not.toContain('gzip');
  });

  it.each([false, true])(
    'gives a cookie to the client that caused it (shareCookies: %s)',
    async (shareCookies) => {
      await begin(
        ({ headers }, response) => {
          const fields = {
            'cache-control': 's-maxage=60',
            etag: '"a"',
            'set-cookie': `id=${origin.seen.length}`,
          };
          response.writeHead(headers['if-none-match'] ? 304 : 200, fields).end();
        },
        { site: shareCookies ? { shareCookies } : { rules: [{ name: 'all', ignore: ['set-cookie'] }] } },
      );
      for (const id of ['id=1', 'id=2']) {
        expect(await get('/a')).toContain(id);
        await stored(1);
        expect((await get('/a')).includes('set-cookie')).toBe(shareCookies);
        under.demand.push(61_000);
      }
      expect(origin.seen).toHaveLength(2);
    },
  );

  it('gives no heuristic lifetime to a URL with a credential', async () => {
    await begin(sends({ 'last-modified': 'Sun, 17 May 2015 10:05:03 GMT' }), {
      options: { heuristic: { fraction: 0.1, maxSeconds: 600 } },
    });
    for (const target of ['/a?X-Amz-Signature=1', '/a?b=1']) await get(target);
    await stored(1);
    expect(await get('/a?X-Amz-Signature=1')).toContain('detail=freshness');
    expect(await get('/a?b=1')).toContain('; hit');
  });

  it('does not answer a URL with the redirect to its own spelling', async () => {
    await begin(({ url }, response) => void response.writeHead(url === '/?f[0]=a' ? 200 : 301, FRESH).end());
    expect(await get('/?f%5B0%5D=a')).toContain('301');
    await stored(1);
    expect(await get('/?f[0]=a')).toContain('200 OK');
  });
});

describe('Unchanged', () => {
  it.each([
    ['DELETE /items?id=7', [], ''],
    ['GET /search?id=7', ['Content-Length: 2'], '{}'],
    ['GET /items?id=7', ['Authorization: Basic dTpw'], ''],
  ])(
    'passes %s on with its query and body, although the site ignores queries',
    async (request, fields, body) => {
      await begin(sends(FRESH), {
        site: { normalise: { dropParameters: [], sortParameters: false, ignoreQuery: true } },
      });
      await send(request, fields, body);
      expect(origin.seen.map((seen) => [`${seen.method} ${seen.url}`, seen.body])).toEqual([[request, body]]);
    },
  );

  it('does not answer a GET with a body from the store', async () => {
    await begin((_request, response, { body }) => void response.writeHead(200, FRESH).end(`asked ${body}`));
    await get('/search');
    await stored(1);
    expect(await send('GET /search', ['Content-Length: 2'], '{}')).toContain('asked {}');
  });

  it('keeps the spelling of a URL', async () => {
    await begin(sends({ 'cache-control': 'no-store' }));
    await get('/%7Eann/a%2fb?ids[0]=1&owner=%7Eann');
    expect(origin.seen[0]?.url).toBe('/%7Eann/a%2fb?ids[0]=1&owner=%7Eann');
  });

  it('keeps the headers of a POST and of a signed request', async () => {
    await begin(sends({}));
    await send('POST /a', ['X-HTTP-Method-Override: DELETE', 'Api_Key: 1', 'Content-Length: 0']);
    await get('/a', 'Authorization: AWS4 x', 'Accept-Encoding: identity, zstd', 'If-None-Match: "a"');
    expect(origin.seen.map(({ headers }) => headers)).toMatchObject([
      { 'x-http-method-override': 'DELETE', api_key: '1' },
      { 'accept-encoding': 'identity, zstd', 'if-none-match': '"a"' },
    ]);
  });

  it.each([
    ['POST', true, '127.0.0.1'],
    ['POST', false, undefined],
    ['POST', 'passed', '127.0.0.1'],
    ['GET', true, '127.0.0.1'],
    ['HEAD', true, '127.0.0.1'],
    ['GET', 'passed', undefined],
    ['GET', false, undefined],
  ])('names the client of a %s (clientAddress: %s) as %s', async (method, clientAddress, address) => {
    await begin(sends({}), { site: { rules: [{ name: 'all', clientAddress }] } });
    await send(`${method} /a`, ['X-Forwarded-For: 192.0.2.66']);
    expect(origin.seen[0]?.headers['x-forwarded-for']).toBe(address);
  });

  it('selects by the true address if a response varies by X-Forwarded-For', async () => {
    const fields = { ...FRESH, vary: 'X-Forwarded-For' };
    await begin(
      ({ headers }, response) => void response.writeHead(200, fields).end(headers['x-forwarded-for']),
    );
    await get('/a', 'X-Forwarded-For: 192.0.2.66');
    await stored(1);
    expect(variants()[0]?.variant).toContain('127.0.0.1');
  });
});

describe('Reached', () => {
  it('revalidates the pages of a healthy origin while the origin of a rule hangs', async () => {
    const images = await startOrigin(() => undefined);
    const rules = [{ name: 'images', path: ['/images/*'], origin: images.url, originTimeout: '100ms' }];
    await begin(sends(FRESH, 'old'), { site: { rules } });
    await get('/a');
    await stored(1);
    under.demand.push(61_000);
    for (const name of ['a', 'b', 'c']) expect(await get(`/images/${name}.png`)).toContain('504');
    origin.handler = sends(FRESH, 'new');
    expect(await get('/a')).toContain('new');
    await images.close();
  });

  it('serves stale responses without waiting while the origin hangs, and notices when it is back', async () => {
    await begin(sends(FRESH, 'old'), { originOptions: { responseTimeoutMs: 300 } });
    await get('/a');
    await stored(1);
    under.demand.push(61_000);
    origin.handler = () => undefined;
    await get('/a');
    const tested = Promise.withResolvers<void>();
    origin.handler = async (_request, response) => {
      await tested.promise;
      response.writeHead(200, FRESH).end('new');
    };
    expect(await get('/a')).toContain('old');
    await expect.poll(() => origin.seen).toHaveLength(3);
    tested.resolve();
    await expect.poll(() => get('/a')).toContain('new');
  });
});
