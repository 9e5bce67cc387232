import type { ServerResponse } from 'node:http';
import { expect, expectTypeOf, it, onTestFinished } from 'vitest';
import type { LeavingRequest } from '../../../node/http/cache/cluster.ts';
import type { AnonymousRequest, PersonalRequest, SharedRequest } from '../../../node/http/fills/fill.ts';
import { isParticular } from '../../../protocol/core/replica.ts';
import { type EdgeSetting, startEdge } from '../../support/edge-under-test.ts';
import { elapse } from '../../support/real-time.ts';
import { siteOf } from './checks/crowd.ts';
import { type Handler, startOrigin } from './origin.ts';

const TOKEN = { authorization: 'Bearer alice' };

async function begin(handler: Handler, toml = '', setting: Partial<EdgeSetting> = {}) {
  const origin = await startOrigin(handler);
  const under = await startEdge({
    ...setting,
    origin: origin.url,
    site: siteOf(`spotChecks = false\n${toml}`, origin.url),
  });
  onTestFinished(() => under.close().then(origin.close));
  const get = async (headers: Record<string, string> = {}, path = '/page') => {
    const response = await fetch(under.url + path, { headers, redirect: 'manual' });
    const text = await response.text();
    await under.edge.fills.written();
    return { status: response.status, text, headers: response.headers };
  };
  return { origin, under, get };
}

it('gives guests no header from the 304 of a member', async () => {
  const { get, under } = await begin(({ headers }, response) => {
    const own = headers.authorization ? { 'x-token': 'renewed' } : { 'cache-control': 'public, max-age=60' };
    response.writeHead(headers['if-none-match'] ? 304 : 200, { etag: '"a"', ...own }).end('list');
  });
  await get();
  under.demand.push(61_000);
  expect((await get(TOKEN)).headers.get('x-token')).toBe('renewed');
  expect((await get()).headers.get('x-token')).toBeNull();
});

it("neither repeats nor stores a member's revalidation that a newer page has overtaken", async () => {
  const overtaken = Promise.withResolvers<ServerResponse>();
  const fields = { 'cache-control': 'max-age=60', vary: 'cookie' };
  let requests = 0;
  const { get, under } = await begin(
    (_, response) => {
      if (++requests === 2) return overtaken.resolve(response);
      const text = requests === 1 ? 'old' : 'new';
      response.writeHead(200, { ...fields, etag: `"${text}"` }).end(text);
    },
    '',
    { options: { collapseTimeoutMs: 50 } },
  );
  const visit = async () => (await get({ cookie: 'session=1' })).text;
  await visit();
  under.demand.push(61_000);
  const slow = visit();
  const held = await overtaken.promise;
  expect(await visit()).toBe('new');
  held.writeHead(304, { ...fields, etag: '"old"' }).end();
  expect([await slow, requests]).toEqual(['old', 3]);
  expect(await visit()).toBe('new');
});

it('does not mix the public and the private version of a file with one ETag', async () => {
  const size = 12 << 20;
  const { get } = await begin(({ headers }, response) => {
    const [, first = 0, last] = /(\d+)-(\d*)/.exec(headers.range ?? '') ?? [];
    const body = Buffer.alloc(
      Number(last || size - 1) + 1 - Number(first),
      headers.authorization ? 'M' : 'g',
    );
    response.writeHead(headers.range ? 206 : 200, {
      etag: '"a"',
      'accept-ranges': 'bytes',
      'cache-control': headers.authorization ? 'private' : 'public, max-age=60',
      'content-length': body.length,
      ...(headers.range && { 'content-range': `bytes ${first}-${last || size - 1}/${size}` }),
    });
    response.end(body);
  });
  await get({ range: 'bytes=0-99999' });
  expect((await get(TOKEN)).text.includes('g')).toBe(false);
  expect((await get()).text.includes('M')).toBe(false);
});

it('does not send the head of a file in place of missing slices while the origin fails', async () => {
  const { get } = await begin(({ headers }, response) => {
    if (headers.authorization) return void response.writeHead(503).end();
    response.writeHead(206, {
      etag: '"a"',
      'cache-control': 'max-age=60',
      'content-range': `bytes 0-${(1 << 20) - 1}/${12 << 20}`,
    });
    response.end(Buffer.alloc(1 << 20));
  });
  await get({ range: `bytes=0-${(1 << 20) - 1}` });
  expect((await get({ ...TOKEN, range: 'bytes=9000000-' })).status).toBe(503);
});

it('does not share a response that varies by an analytics cookie outside key.cookies', async () => {
  const { get } = await begin(({ headers }, response) => {
    response.writeHead(200, { 'cache-control': 'max-age=60', vary: 'cookie' }).end(headers.cookie);
  }, 'key.cookies = []');
  await get({ cookie: '_ga=alice' });
  expect((await get()).text).toBe('');
});

it.each([200, 404])(
  'completes a %i for a client that has shared a response which broke off',
  async (status) => {
    let first: ServerResponse | undefined;
    const { under } = await begin((_, response) => {
      response.writeHead(status, { 'cache-control': 'max-age=60', 'content-length': 4 }).write('ab');
      if (first) response.end('cd');
      first ??= response;
    });
    const [leader, follower] = [await fetch(under.url), await fetch(under.url)];
    first?.destroy();
    await expect(leader.text()).rejects.toThrow();
    expect(await follower.text()).toBe('abcd');
  },
);

it('does not take must-revalidate for a permission to share the response to a token', async () => {
  const { get } = await begin(({ headers }, response) => {
    response
      .writeHead(headers.authorization ? 200 : 401, { 'cache-control': 'max-age=60, must-revalidate' })
      .end();
  });
  expect([(await get(TOKEN)).status, (await get()).status]).toEqual([200, 401]);
});

it.each(['cookie', 'authorization', 'x-api-key'])(
  'keeps the variant for a %s at its PoP, under a hash',
  async (name) => {
    const { get, under, origin } = await begin(({ headers }, response) => {
      response.writeHead(200, { 'cache-control': 'public, max-age=60', vary: name }).end(headers[name]);
    });
    for (const value of ['s=alice', 's=bob', 's=alice'])
      expect((await get({ [name]: value })).text).toBe(value);
    expect(origin.seen).toHaveLength(2);
    for (const { variant } of [...under.index.replicas.values()].flat())
      expect(variant).toMatch(/^:particular\n=\w+\n$/);
  },
);

it('tells two tokens apart that come with the same unknown header', async () => {
  const { get } = await begin(({ headers }, response) => {
    response.writeHead(200, { 'cache-control': 'public, max-age=60' }).end(headers.authorization);
  });
  for (const authorization of ['a', 'b'])
    expect((await get({ authorization, 'x-app': '1' })).text).toBe(authorization);
});

it.each(['hls', 'static', 'pypi'])(
  'gives the output of a script no lifetime under the preset %s',
  async (preset) => {
    let tokens = 0;
    const { get } = await begin((_, response) => void response.end(String(++tokens)), `preset = "${preset}"`);
    for (const token of '12') expect((await get({}, '/livechat-simple/session.php')).text).toBe(token);
  },
);

it.each([
  { 'cloudflare-cdn-cache-control': 'no-store' },
  { 'akamai-cache-control': 'private', 'cdn-cache-control': 'max-age=60' },
  { 'surrogate-control': 'no-store', 'cdn-cache-control': 'max-age=60' },
  { 'edge-control': 'no-store' },
  { 'x-litespeed-cache-control': 'no-cache' },
  { 'x-accel-expires': '0', 'cdn-cache-control': 'max-age=60' },
])('obeys the prohibition in %j', async (fields) => {
  const { get, origin } = await begin(
    (_, response) => void response.writeHead(200, { 'cache-control': 'max-age=60', ...fields }).end(),
  );
  for (const _ of [1, 2]) await get();
  expect(origin.seen).toHaveLength(2);
});

it.each([403, 503])('does not serve an expired signed link in place of a %i', async (status) => {
  const { get, origin, under } = await begin(
    (_, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end(),
  );
  await get({}, '/file?token=1');
  under.demand.push(61_000);
  origin.handler = (_, response) => void response.writeHead(status).end();
  expect((await get({ 'cache-control': 'max-stale' }, '/file?token=1')).status).toBe(status);
});

it('has a type for personal requests that no fill and no parent takes', () => {
  expectTypeOf<PersonalRequest>().not.toExtend<SharedRequest>();
  expectTypeOf<SharedRequest>().not.toExtend<LeavingRequest>();
  expectTypeOf<AnonymousRequest>().toExtend<LeavingRequest>();
});

const frontPage =
  (control: string): Handler =>
  ({ headers }, response) => {
    const isMember = headers.cookie?.includes('session');
    response
      .writeHead(200, { 'cache-control': isMember ? 'private' : control })
      .end(isMember ? 'yours' : 'sign in');
  };

it.each(['max-age=60', 'max-age=60, stale-while-revalidate=9999'])(
  "gives members their page once a guest's has expired: %s",
  async (control) => {
    const { get, under } = await begin(frontPage(control));
    await get();
    under.demand.push(61_000);
    await expect.poll(async () => (await get({ cookie: 'session=1' })).text).toBe('yours');
  },
);

it.each([
  ['for another cookie', { cookie: 'theme=1; session=1' }, 0, 'GET'],
  ['after its response has expired', { cookie: 'theme=1' }, 61_000, 'GET'],
  ['after a write', { cookie: 'theme=1' }, 0, 'PUT'],
])('does not use a marker %s', async (_, headers, ms, method) => {
  const { get, under, origin } = await begin(frontPage('max-age=60'));
  await get({ cookie: 'theme=1' });
  if (method === 'PUT') await (await fetch(`${under.url}/page`, { method })).text();
  under.demand.push(ms);
  origin.seen.length = 0;
  await get(headers);
  expect(origin.seen).toMatchObject([{ headers }]);
});

it("tries at most three of a client's requests without cookies at a time", async () => {
  const { get, origin } = await begin(frontPage('max-age=60'));
  const page = () => Promise.all([...'12345678'].map((part) => get({ cookie: 'theme=1' }, `/${part}.png`)));
  await page();
  const held: ServerResponse[] = [];
  origin.handler = (_, response) => {
    if (held.push(response) === 8)
      for (const one of held) one.writeHead(200, { 'cache-control': 'max-age=60' }).end('sign in');
  };
  await page();
  expect(origin.seen.filter(({ headers }) => !headers.cookie)).toHaveLength(3);
});

it.each([
  ['a parameter that the key lacks', 'key.query = []', { cookie: '_ga=1' }],
  ['such a parameter and a token', 'key.query = []', TOKEN],
  ['an address that a fill would omit', 'key.cookies = []\nclientAddress = "passed"', { cookie: '_ga=1' }],
  ['a cookie without a name', '', { cookie: '_ga=1; secret' }],
  ['a token and a cookie', '', { cookie: '_ga=1', ...TOKEN }],
])('does not share the response to a pass with %s', async (_, toml, headers) => {
  const { get, under } = await begin(frontPage('public, max-age=60'), toml);
  await get(headers, '/page?user=alice');
  expect([...under.index.replicas.values()].flat().filter(({ variant }) => !isParticular(variant))).toEqual(
    [],
  );
});

const ADDED = 'public, max-age=300';

it.each<Record<string, string | string[]>>([
  ...['0', '00', '"0"', '-1', '0.0', ' 0', '0; x'].map((zero) => ({
    'cache-control': `${ADDED}, max-age=${zero}`,
  })),
  { 'cache-control': [ADDED, 'max-age=0'] },
  { 'cache-control': 'public, s-maxage=300, s-maxage=0' },
  { 'cache-control': `${ADDED}, s-maxage=300, stale-while-revalidate=300, max-age=0` },
  { 'cache-control': ['public, s-maxage=300', 'max-age=0'] },
  { 'cache-control': ADDED, expires: '0' },
  { 'cache-control': ADDED, expires: 'Thu, 19 Nov 1981 08:52:00 GMT' },
  { 'cache-control': ADDED, 'x-accel-expires': '00' },
  { 'cache-control': ADDED, 'cdn-cache-control': 'max-age=0, max-age=300' },
  { 'cache-control': ADDED, 'surrogate-control': 'max-age=300, max-age=0' },
  { 'cache-control': ADDED, 'cloudflare-cdn-cache-control': 'max-age=0' },
])('gives guests no response to a token with the conflicting lifetimes of %j', async (fields) => {
  const { get } = await begin(({ headers }, response) => {
    response.writeHead(200, { etag: '"a"', ...fields }).end(headers.authorization ?? 'guest');
  });
  await get(TOKEN);
  expect((await get()).text).toBe('guest');
});

const echoCookie: Handler = ({ headers }, response) =>
  void response.writeHead(200, { 'cache-control': 'max-age=60' }).end(headers.cookie ?? 'guest');

it.each([
  '_ga=1, session=a',
  '_ga=1,session=a',
  '_ga=1 session=a',
  '_ga=1, a',
  '_ga_1,session=a',
  '_ga=1,a:b =a',
])('gives guests no response to the cookie %s', async (cookie) => {
  const { get } = await begin(echoCookie);
  expect([(await get({ cookie })).text, (await get()).text]).toEqual([cookie, 'guest']);
});

it.each(['_ga=1, _gid=2', '_ga=1,2', '__gads=ID=1:T=2'])(
  'shares the response to the cookie %s',
  async (cookie) => {
    const { get } = await begin(echoCookie);
    await get({ cookie });
    expect((await get()).text).toBe(cookie);
  },
);

it.each(['key.cookies = ["session"]', 'rules = [{ cookie = ["session"], bypass = true }]'])(
  'finds a session after a comma under %s',
  async (toml) => {
    const { get } = await begin(echoCookie, toml);
    await get();
    for (const cookie of ['_ga=1, session=a', '_ga=1, session=b'])
      expect((await get({ cookie })).text).toBe(cookie);
    expect((await get()).text).toBe('guest');
  },
);

it('has connections for fills and further members while members wait in a long poll', async () => {
  const held: ServerResponse[] = [];
  const { get } = await begin(
    ({ url }, response) => void (url === '/poll' ? held.push(response) : response.end()),
    '',
    {
      originOptions: { connections: 4, passConnections: 64 },
    },
  );
  const polls = Array.from({ length: 10 }, () => get(TOKEN, '/poll'));
  await expect.poll(() => held.length).toBe(10);
  expect([(await get()).status, (await get({ cookie: 'session=1' })).status]).toEqual([200, 200]);
  for (const response of held) response.end();
  await Promise.all(polls);
});

it('revalidates the file to which a form redirects', async () => {
  const { get, under, origin } = await begin(({ method, headers }, response) => {
    if (method === 'POST') response.writeHead(303, { location: '/page' }).end();
    else
      response
        .writeHead(headers['if-none-match'] ? 304 : 200, { etag: '"a"', 'cache-control': 'max-age=999' })
        .end('file');
  });
  await get();
  for (const _ of [1, 2]) {
    expect(await (await fetch(`${under.url}/form`, { method: 'POST' })).text()).toBe('file');
    expect(origin.seen.at(-1)?.headers['if-none-match']).toBe('"a"');
  }
});

it('gives its own 502 all responseHeaders except those for caches', async () => {
  const toml = 'responseHeaders = { X-Frame-Options = "DENY", Cache-Control = "max-age=600" }';
  const { status, headers } = await (await begin(({ socket }) => void socket.destroy(), toml)).get();
  expect([status, headers.get('x-frame-options'), headers.get('cache-control')]).toEqual([
    502,
    'DENY',
    'no-store',
  ]);
});

it('gives a client with a session a file that keepRemoved keeps', async () => {
  const { get, under, origin } = await begin(
    (_, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('code'),
    'keepRemoved = "1d"',
  );
  await get({}, '/a.js');
  under.demand.push(61_000);
  origin.handler = (_, response) => void response.writeHead(404).end();
  expect((await get({ cookie: 'session=1' }, '/a.js')).text).toBe('code');
});

it("cuts a person's own variant if the origin breaks it off, and lets a waiting request go by itself", async () => {
  let first: ServerResponse | undefined;
  const { under, origin } = await begin(({ headers }, response) => {
    response.writeHead(200, { 'cache-control': 'max-age=60', etag: '"a"', 'content-length': 8 });
    if (first) return void response.end(headers['x-key'] ? 'MMMMMMMM' : 'gggggggg');
    first = response;
    // Both requests must be there before the head.
    void elapse(200, 'slowness').then(() => response.write('MMMM'));
  });
  const responses = [1, 2].map(() => fetch(under.url, { headers: { 'x-key': 'a' } }));
  await Promise.race(responses);
  first?.destroy();
  const texts = await Promise.all(
    responses.map(async (response) => (await response).text().catch(() => 'cut')),
  );
  expect([...texts.sort(), origin.seen.length]).toEqual(['MMMMMMMM', 'cut', 2]);
});

it('continues a shared download under authorize with a response that sets a cookie', async () => {
  const arrived = Promise.withResolvers<ServerResponse>();
  let downloads = 0;
  const { under } = await begin(({ method }, response) => {
    const isLater = method === 'GET' && downloads++ > 0;
    const own = isLater && { 'set-cookie': 'csrf=1' };
    response.writeHead(200, { 'cache-control': 'max-age=60', etag: '"a"', 'content-length': 8, ...own });
    if (method === 'HEAD' || isLater) return void response.end('abcdefgh');
    response.write('abcd');
    arrived.resolve(response);
  }, '[[rules]]\nauthorize = "origin"');
  const leader = await fetch(under.url, { headers: TOKEN });
  const follower = await fetch(under.url, { headers: { authorization: 'Bearer bob' } });
  (await arrived.promise).destroy();
  await expect(leader.text()).rejects.toThrow();
  expect(await follower.text()).toBe('abcdefgh');
});
