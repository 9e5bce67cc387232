import { describe, expect, it, onTestFinished } from 'vitest';
import { type EdgeSetting, startEdge } from '../../edge-under-test.ts';
import { siteOf } from './checks/crowd.ts';
import { type Handler, startOrigin } from './origin.ts';

const STATIC = { 'cache-control': 's-maxage=31536000' };
const MEMBER = { cookie: 'session=valid' };

async function begin(handler: Handler, toml = '', setting: Partial<EdgeSetting> = {}) {
  const origin = await startOrigin(handler);
  const under = await startEdge({ origin: origin.url, site: siteOf(toml, origin.url), ...setting });
  onTestFinished(() => under.close().then(origin.close));
  const get = async (headers: Record<string, string> = {}, path = '/page') => {
    const response = await fetch(under.url + path, { headers, redirect: 'manual' });
    const text = await response.text();
    await under.edge.fills.written();
    return text;
  };
  const senders = () =>
    origin.seen.map(({ headers }) => (headers['user-agent'] === 'Presage' ? 'Presage' : headers.cookie));
  return { origin, under, get, senders };
}

const guard =
  (status = 307, ofGuests = {}, ofMembers: object = STATIC): Handler =>
  ({ headers }, response) => {
    if (headers.cookie?.includes(MEMBER.cookie))
      response.writeHead(200, { ...ofMembers, etag: '"m"' }).end('secret');
    else response.writeHead(status, { location: '/login', etag: '"g"', ...ofGuests }).end('sign in');
  };
const open: Handler = (_, response) => void response.writeHead(200, STATIC).end('open');

describe('A page behind a login check', () => {
  it.each([
    ['without rules', '', 0],
    ['on threads', '', 1],
    ['under a rule that removes cookies', 'lifetime = "1h"\nkey.cookies = []', 0],
  ])('stays private %s, and is requested once as a guest', async (_, toml, threads) => {
    const { get, senders } = await begin(guard(), toml, { threads });
    for (let round = 0; round < 3; round += 1) expect(await get(MEMBER)).toBe('secret');
    for (let round = 0; round < 3; round += 1)
      expect([await get(), await get({ cookie: 'session=old' }), await get(MEMBER)]).toEqual([
        'sign in',
        'sign in',
        'secret',
      ]);
    expect(senders().filter((sender) => sender === 'Presage')).toHaveLength(1);
  });

  it('stays private in a crowd', async () => {
    const { get, senders } = await begin(guard());
    const clients = Array.from({ length: 12 }, (_, at) => (at % 2 === 0 ? MEMBER : {}));
    expect(await Promise.all(clients.map((one) => get(one)))).toEqual(
      clients.map((one) => (one === MEMBER ? 'secret' : 'sign in')),
    );
    expect(senders().filter((sender) => sender !== 'Presage')).toHaveLength(12);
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
      expect(await get({ cookie: `${MEMBER.cookie}${id}`, ...headers })).toBe('secret');
    expect(await get(headers)).toBe('sign in');
  });

  it('is not replaced by the login form that Presage gets', async () => {
    const { get } = await begin(guard(200, STATIC));
    for (let round = 0; round < 3; round += 1) expect(await get(MEMBER)).toBe('secret');
  });

  it('is not replaced by the stored redirect of a guest', async () => {
    const { get } = await begin(guard(307, STATIC));
    expect([await get(), await get(MEMBER), await get(MEMBER)]).toEqual(['sign in', 'secret', 'secret']);
  });

  it('stays private among public files of its kind', async () => {
    const { origin, get } = await begin(open);
    for (const name of 'aabbc') await get(MEMBER, `/media/${name}.png`);
    origin.handler = guard(403);
    expect([await get(MEMBER, '/media/d.png'), await get({}, '/media/d.png')]).toEqual(['secret', 'sign in']);
  });
});

describe('A public response for clients with cookies', () => {
  it('costs a crowd two requests, and one after it has expired', async () => {
    const { get, under, senders } = await begin(open, '', { options: { collapseTimeoutMs: 60_000 } });
    const crowd = () => Promise.all(Array.from({ length: 12 }, () => get({ cookie: '_ga=1' })));
    await crowd();
    under.demand.push(4e10);
    expect(new Set(await crowd())).toEqual(new Set(['open']));
    expect(senders()).toEqual(['_ga=1', 'Presage', 'Presage']);
  });

  it('costs one request once its kind of file has been equal for guests', async () => {
    const { get, senders } = await begin(open);
    for (const name of 'aabbccdd') await get(MEMBER, `/media/${name}.png`);
    expect(senders().slice(4)).toEqual(['Presage', 'Presage']);
    await get(MEMBER, '/media/9f86d081884c7d65.png');
    expect(senders().slice(6), 'a link that may work only once').toEqual([MEMBER.cookie]);
  });

  it.each(['', 'key.cookies = []'])('proves a kind whose files never recur (%s)', async (toml) => {
    const sized: Handler = (_, response) =>
      void response.writeHead(200, { ...STATIC, 'content-length': 4 }).end('open');
    const { get, senders, under } = await begin(sized, toml);
    for (let id = 0; id < 16; id++) await get(MEMBER, `/media/${id}.png`);
    await expect.poll(() => under.index.replicas.size).toBe(2);
    await get(MEMBER, '/media/new.png');
    await get(MEMBER, '/media/new.png?token=1');
    expect(senders().slice(16 + 2)).toEqual(['Presage', MEMBER.cookie]);
  });

  it('is revalidated under a rule that removes cookies, if it is a file without a lifetime', async () => {
    const { get, origin } = await begin(
      ({ headers }, response) =>
        void response.writeHead(headers['if-none-match'] ? 304 : 200, { etag: '"a"' }).end('open'),
      'key.cookies = []',
    );
    for (let round = 0; round < 3; round += 1) expect(await get(MEMBER, '/a.js')).toBe('open');
    expect(origin.seen.at(-1)?.headers['if-none-match']).toBe('"a"');
  });

  it('is served stale while the origin fails', async () => {
    const { get, under, origin } = await begin(
      (_, response) => void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('open'),
    );
    await get();
    under.demand.push(61_000);
    origin.handler = (_, response) => void response.writeHead(503).end();
    expect(await get(MEMBER)).toBe('open');
  });

  it('does not bring them the cookie that was set for Presage', async () => {
    const { under } = await begin(
      ({ headers }, response) =>
        void response
          .writeHead(200, { ...STATIC, ...(!headers.cookie && { 'set-cookie': 'session=new' }) })
          .end(),
    );
    for (let round = 0; round < 3; round += 1)
      expect((await fetch(under.url, { headers: MEMBER })).headers.get('set-cookie')).toBeNull();
  });
});
