import { describe, expect, it, onTestFinished } from 'vitest';
import { type EdgeSetting, realClock, startEdge } from '../../support/edge-under-test.ts';
import { elapse } from '../../support/real-time.ts';
import { siteOf } from './checks/crowd.ts';
import { type Handler, startOrigin } from './origin.ts';

const STATIC = { 'cache-control': 's-maxage=31536000' };
const STRIP = 'stripCookies = true';
const VISITOR = { cookie: 'theme=1' };
const SIGNED_IN = { cookie: 'session=valid' };

async function begin(handler: Handler, toml = '', setting: Partial<EdgeSetting> = {}) {
  const origin = await startOrigin(handler);
  let aheadMs = 0;
  const clock = {
    ...realClock,
    now: () => Date.now() + aheadMs,
    monotonic: () => performance.now() + aheadMs,
  };
  const skip = (ms: number) => {
    aheadMs += ms;
  };
  const site = siteOf(`spotChecks = false\n${toml}`, origin.url);
  const under = await startEdge({
    origin: origin.url,
    site,
    options: { staleIfErrorSeconds: 3600 },
    deps: { clock },
    ...setting,
  });
  onTestFinished(() => under.close().then(origin.close));
  const get = async (headers: Record<string, string> = {}, path = '/page') => {
    const response = await fetch(under.url + path, { headers, redirect: 'manual' });
    const text = await response.text();
    await under.edge.fills.written();
    return text;
  };
  const senders = () => origin.seen.map(({ headers }) => headers.cookie ?? 'none');
  const stripped = () => senders().filter((sender) => sender === 'none').length;
  return { origin, under, get, senders, stripped, skip };
}

const guard =
  (status = 307, ofAnonymous = {}, ofSignedIn: object = STATIC): Handler =>
  ({ headers }, response) => {
    if (headers.cookie?.includes(SIGNED_IN.cookie))
      response.writeHead(200, { ...ofSignedIn, etag: '"m"' }).end('secret');
    else response.writeHead(status, { location: '/login', etag: '"g"', ...ofAnonymous }).end('sign in');
  };
const open: Handler = (_, response) => void response.writeHead(200, STATIC).end('open');
const chunked: Handler = (_, response) => {
  response.writeHead(200, STATIC).write('op');
  void elapse(20, 'slowness').then(() => response.end('en'));
};

describe('A page behind a login check', () => {
  it.each([
    ['without rules', '', 0],
    ['on threads', '', 1],
    ['under a rule that removes cookies', 'lifetime = "1h"\nkey.cookies = []', 0],
    ['under stripCookies', STRIP, 0],
  ])('stays private %s, and is requested once without cookies', async (_, toml, threads) => {
    const { get, stripped } = await begin(guard(), toml, { threads });
    for (let round = 0; round < 3; round += 1) expect(await get(SIGNED_IN)).toBe('secret');
    for (let round = 0; round < 3; round += 1)
      expect([await get(), await get({ cookie: 'session=old' }), await get(SIGNED_IN)]).toEqual([
        'sign in',
        'sign in',
        'secret',
      ]);
    expect(stripped()).toBe(3 + 1);
  });

  it('is fetched once for a crowd of guests after an editor has got a private preview', async () => {
    const arrived = Promise.withResolvers<void>();
    const { get, stripped } = await begin(
      async ({ headers }, response) => {
        if (!headers.cookie) await arrived.promise;
        response.writeHead(200, headers.cookie ? { 'cache-control': 'private' } : STATIC).end('page');
      },
      '',
      { threads: 1, options: { collapseTimeoutMs: 3_600_000 } },
    );
    for (let round = 0; round < 3; round += 1) await get(SIGNED_IN);
    const before = stripped();
    const guests = Array.from({ length: 10 }, () => get());
    await expect.poll(stripped).toBeGreaterThan(before);
    arrived.resolve();
    await Promise.all(guests);
    expect(stripped()).toBe(before + 1);
  });

  it('stays private in a crowd', async () => {
    const { get, senders } = await begin(guard());
    const clients = Array.from({ length: 12 }, (_, at) => (at % 2 === 0 ? SIGNED_IN : {}));
    expect(await Promise.all(clients.map((one) => get(one)))).toEqual(
      clients.map((one) => (one === SIGNED_IN ? 'secret' : 'sign in')),
    );
    expect(senders().filter((sender) => sender !== 'none')).toHaveLength(6);
  });

  it.each([
    ['the same unknown header', { 'next-url': '/' }, STATIC],
    ['the same header in Vary', { rsc: '1' }, { ...STATIC, vary: 'rsc' }],
    ['a range', { range: 'bytes=0-' }, STATIC],
    ['max-stale', { 'cache-control': 'max-stale' }, {}],
    ['stale-while-revalidate', {}, { 'cache-control': 'max-age=0, stale-while-revalidate=600' }],
  ])('stays private with %s', async (_, headers, fields) => {
    const { get } = await begin(guard(403, {}, fields));
    for (const id of [1, 2, 3])
      expect(await get({ cookie: `${SIGNED_IN.cookie}${id}`, ...headers })).toBe('secret');
    expect(await get(headers)).toBe('sign in');
  });

  it('is not replaced by the login form that others get', async () => {
    const { get } = await begin(guard(200, STATIC));
    for (let round = 0; round < 3; round += 1) expect(await get(SIGNED_IN)).toBe('secret');
  });

  it.each([307, 403, 404])('is not replaced by the %i of an anonymous client', async (status) => {
    const { get } = await begin(guard(status, STATIC));
    expect([await get(), await get(SIGNED_IN), await get(SIGNED_IN)]).toEqual([
      'sign in',
      'secret',
      'secret',
    ]);
  });

  it('stays private among public files of its kind', async () => {
    const { origin, get } = await begin(open);
    for (const name of 'aabbc') await get(SIGNED_IN, `/media/${name}.png`);
    origin.handler = guard(200, STATIC, { 'cache-control': 'private' });
    expect([await get(SIGNED_IN, '/media/d.png'), await get({}, '/media/d.png')]).toEqual([
      'secret',
      'sign in',
    ]);
  });

  it.each(['teaser', 'a much longer teaser'])(
    'is not replaced by a chunked "%s" with the same ETag',
    async (teaser) => {
      const { get } = await begin(({ headers }, response) => {
        response.writeHead(200, { ...STATIC, etag: '"revision"' }).write('<');
        void elapse(5, 'slowness').then(() => response.end(headers.cookie ? 'full text' : teaser));
      });
      for (let round = 0; round < 3; round += 1) expect(await get(SIGNED_IN)).toBe('<full text');
    },
  );

  it('is neither confirmed nor replaced by the public one under a lifetime of zero', async () => {
    const { get, origin } = await begin(({ headers }, response) => {
      response
        .writeHead(headers['if-none-match'] ? 304 : 200, { etag: '"revision"' })
        .end(headers.cookie ?? 'public');
    }, 'lifetime = "0s"');
    for (const cookie of ['', 'alice=1', 'bobby=1', 'alice=1', ''])
      expect(await get(cookie ? { cookie } : {})).toBe(cookie || 'public');
    origin.handler = (_, response) => void response.writeHead(500).end('error');
    expect([await get(SIGNED_IN), await get({ 'x-key': 'a' })]).toEqual(['error', 'error']);
  });

  it.each([
    ['max-age=0, stale-if-error=600', ''],
    ['no-cache', 'lifetime = "0s"'],
  ])('is not replaced by a page with %s that other visitors get', async (control, toml) => {
    const { get } = await begin(
      guard(200, { 'cache-control': control }, { 'cache-control': 'private' }),
      toml,
    );
    for (const others of [VISITOR, VISITOR, {}])
      expect([await get(others), await get(SIGNED_IN)]).toEqual(['sign in', 'secret']);
  });

  it('is tried without cookies again after a minute', async () => {
    const { get, stripped, skip } = await begin(guard());
    for (const tries of [1, 2]) {
      for (let round = 0; round < 4; round += 1) await get(SIGNED_IN);
      expect(stripped()).toBe(tries);
      skip(61_000);
    }
  });

  it.each(['', STRIP])('pauses its folder for ten minutes after three refusals (%s)', async (toml) => {
    const { get, stripped, skip } = await begin(guard(401), toml);
    for (const folder of [1, 2]) {
      for (let id = 0; id < 20; id++)
        expect(await get(SIGNED_IN, `/media/${folder}-${id >> 1}.png?v=1`)).toBe('secret');
      expect(stripped()).toBe(3 * folder);
      skip(601_000);
    }
  });

  it('keeps its cookies if the origin varies by them, although a preset removes them', async () => {
    const { get, senders } = await begin(({ headers }, response) => {
      response
        .writeHead(200, { vary: 'Cookie' })
        .end(/plugin=\w/.exec(headers.cookie ?? '')?.[0] ?? 'everyone');
    }, 'preset = "wordpress"');
    const cookies = ['plugin=a', 'plugin=b', '_ga=1', 'plugin=c', '_ga=2', 'plugin=d', '_ga=3'];
    for (const cookie of cookies)
      expect(await get({ cookie })).toBe(cookie.startsWith('_') ? 'everyone' : cookie);
    expect(senders()).toEqual(['plugin=a', 'plugin=b', '_ga=1', 'plugin=c', 'none', 'plugin=d']);
  });
});

describe('A range that an anonymous client has left', () => {
  /** Both versions have the same ETag, like files that were written in the same second. */
  const twins =
    (fields: object): Handler =>
    ({ headers }, response) => {
      const [text, control] = headers.cookie ? ['SIGNED-IN!', 'private'] : ['anonymous.', 'max-age=60'];
      const common = { etag: '"1"', 'cache-control': control, ...fields };
      const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
      if (!first) return void response.writeHead(200, common).end(text);
      const part = text.slice(Number(first), Number(last || 9) + 1);
      const range = `bytes ${first}-${Number(first) + part.length - 1}/10`;
      response.writeHead(206, { ...common, 'content-range': range }).end(part);
    };

  it('does not become a part of the response to a request with cookies', async () => {
    const { get, origin } = await begin(twins({}));
    expect(await get({ range: 'bytes=0-4' })).toBe('anony');
    expect(await get(SIGNED_IN)).toBe('SIGNED-IN!');
    expect(origin.seen.at(-1)?.headers).not.toHaveProperty('range');
  });

  it('does not serve cookies by which the origin varies, although a preset removes them', async () => {
    const { get } = await begin(twins({ vary: 'Cookie' }), 'preset = "static"');
    expect(await get({ range: 'bytes=0-4' }, '/a.bin')).toBe('anony');
    expect(await get({ range: 'bytes=0-4', ...SIGNED_IN }, '/a.bin')).toBe('SIGNE');
  });
});

describe('A public response for clients with cookies', () => {
  it.each([
    ['at once', open],
    ['in chunks', chunked],
  ])('costs a crowd two requests in each lifetime if it arrives %s', async (_, handler) => {
    const { get, under, senders } = await begin(handler);
    const crowd = () => Promise.all(Array.from({ length: 12 }, () => get(VISITOR)));
    await crowd();
    under.demand.push(4e10);
    expect(new Set(await crowd())).toEqual(new Set(['open']));
    expect(senders()).toEqual(['theme=1', 'none', 'theme=1', 'none']);
  });

  it.each([
    ['', 2],
    ['lifetime = "1h"', 2],
    [STRIP, 1],
  ])('with "%s" costs %i fetches, whatever similar files did', async (toml, fetches) => {
    const { get, origin } = await begin(open, toml);
    for (let id = 0; id < 30; id++) await get({ cookie: `theme=${id}` }, `/media/${id % 10}.png`);
    expect(origin.seen).toHaveLength(10 * fetches);
  });

  it('costs a crowd at most two requests for each variant', async () => {
    const { get, origin } = await begin(({ headers }, response) => {
      void elapse(50, 'slowness').then(() =>
        response.writeHead(200, { ...STATIC, vary: 'Accept-Language' }).end(headers['accept-language']),
      );
    });
    const languages = Array.from({ length: 30 }, (_, at) => ['de', 'en', 'fr'][at % 3]!);
    expect(await Promise.all(languages.map((one) => get({ ...VISITOR, 'accept-language': one })))).toEqual(
      languages,
    );
    expect(origin.seen.length).toBeLessThanOrEqual(6);
  });

  it('does not make them wait for each other if it is a redirect', async () => {
    const { get, origin } = await begin(guard(301, STATIC), '', { options: { collapseTimeoutMs: 600_000 } });
    await get(VISITOR);
    const both = Promise.withResolvers<void>();
    origin.handler = (_, response) => both.promise.then(() => void response.writeHead(301, STATIC).end());
    const sent = Promise.all([get(VISITOR), get(VISITOR)]);
    await expect.poll(() => origin.seen).toHaveLength(3);
    both.resolve();
    await sent;
  });

  it("is fetched with the client's address and other headers", async () => {
    const { get, origin } = await begin(open);
    for (const _ of [1, 2]) await get({ ...VISITOR, referer: 'http://site.test/a', 'accept-language': 'de' });
    const [first, second] = origin.seen.map(({ headers }) => headers);
    expect(second).toEqual({ ...first, cookie: undefined, 'x-forwarded-for': '127.0.0.1' });
  });

  it.each([{ authorization: 'Bearer a' }, { 'x-key': 'a' }])(
    'keeps the cookies of a request with %j',
    async (more) => {
      const { get, stripped } = await begin(open);
      for (const headers of [VISITOR, { ...SIGNED_IN, ...more }, { ...VISITOR, ...more }]) await get(headers);
      expect(stripped()).toBe(0);
    },
  );

  it('is revalidated under a lifetime of zero', async () => {
    const { get, origin } = await begin(
      ({ headers }, response) =>
        void response.writeHead(headers['if-none-match'] ? 304 : 200, { etag: '"a"' }).end('open'),
      `lifetime = "0s"\n${STRIP}`,
    );
    for (let round = 0; round < 3; round += 1) expect(await get(SIGNED_IN, '/a.js')).toBe('open');
    expect(origin.seen.at(-1)?.headers['if-none-match']).toBe('"a"');
  });

  it('is served stale while the origin fails', async () => {
    const { get, under, origin } = await begin(
      (_, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('open'),
    );
    await get();
    under.demand.push(61_000);
    origin.handler = (_, response) => void response.writeHead(503).end();
    expect(await get(SIGNED_IN)).toBe('open');
  });

  it.each(['', STRIP, 'shareCookies = true', 'ignore = ["set-cookie"]'])(
    'does not bring them the cookie that starts a new session (%s)',
    async (toml) => {
      const { under } = await begin(
        ({ headers }, response) =>
          void response
            .writeHead(200, { ...STATIC, ...(!headers.cookie && { 'set-cookie': 'session=new' }) })
            .end(),
        toml,
      );
      for (let round = 0; round < 3; round += 1)
        expect((await fetch(under.url, { headers: SIGNED_IN })).headers.get('set-cookie')).toBeNull();
    },
  );
});

describe('stripCookies', () => {
  it.each([{ 'set-cookie': 'session=new' }, { vary: 'Cookie' }, { 'cache-control': 'no-store' }])(
    'is tried only once for a response with %j',
    async (fields) => {
      const { get, stripped, skip } = await begin(
        ({ headers }, response) => void response.writeHead(200, { ...STATIC, ...fields }).end(headers.cookie),
        STRIP,
      );
      for (const cookie of ['a=1', 'a=2', 'a=3']) {
        expect(await get({ cookie })).toBe(cookie);
        skip(61_000);
      }
      expect(stripped()).toBe(1);
    },
  );

  it('is not paused by files that are missing for everyone', async () => {
    const { get, origin, senders } = await begin((_, response) => void response.writeHead(404).end(), STRIP);
    for (const id of '1234') await get(VISITOR, `/${id}.ts`);
    origin.handler = open;
    origin.seen.length = 0;
    for (const id of '55111') await get(VISITOR, `/${id}.ts`);
    expect(senders()).toEqual(['none', 'theme=1', 'none']);
  });

  it('does not spend a signed link', async () => {
    const { get, senders } = await begin(guard(), STRIP);
    await get(SIGNED_IN, '/a.png?token=1');
    expect(senders()).toEqual([SIGNED_IN.cookie]);
  });
});

it('stripCookies neither changes nor repeats a first request that has no cookies', async () => {
  const personal: Handler = ({ url }, response) =>
    void response.writeHead(200, { 'cache-control': 'private' }).end(url);
  const { get, origin } = await begin(personal, `${STRIP}\nkey.query = []`);
  expect(await get({}, '/page?v=1')).toBe('/page?v=1');
  expect(origin.seen).toHaveLength(1);
});

describe.each([
  ['at once', {}, false],
  ['in pieces', {}, true],
  [
    'in pieces, with a length and a date',
    { 'content-length': 12, 'last-modified': new Date(0).toUTCString() },
    true,
  ],
])('A page without an ETag that arrives %s', (_, fields, isSplit) => {
  const greeting =
    (name: string): Handler =>
    ({ headers }, response) => {
      const rest = headers.cookie ? name : 'guest';
      response.writeHead(200, { ...STATIC, ...fields });
      if (!isSplit) return void response.end(`Hello, ${rest}`);
      response.write('Hello, ');
      void elapse(20, 'slowness').then(() => response.end(rest));
    };

  it('is not replaced by another one of the same length', async () => {
    const { get } = await begin(greeting('Alice'));
    for (let round = 0; round < 3; round += 1) expect(await get(SIGNED_IN)).toBe('Hello, Alice');
  });

  it('is shared if its bytes are the same', async () => {
    const { get, senders } = await begin(greeting('guest'));
    for (let round = 0; round < 3; round += 1) expect(await get(VISITOR)).toBe('Hello, guest');
    expect(senders()).toEqual([VISITOR.cookie, 'none']);
  });
});
