import { describe, expect, it } from 'vitest';
import type { Handler } from './origin.ts';
import { edgeFor, FRESH, replying, server } from './origins/rig.ts';

const PUBLIC = { 'cache-control': 'public, max-age=600', etag: '"a"' };

describe('A response that an older release stored', () => {
  async function upgrade(
    today: Handler,
    { fields = PUBLIC as object, status = 200, body = 'old', count = 1, threads = 0, rules = 2 } = {},
  ) {
    const origin = await server(replying(200, FRESH, body));
    const under = await edgeFor(`origin = "${origin.url}"\nspotChecks = false`, {}, { threads });
    const replicas = () => [...under.index.replicas.values()].flat();
    for (let id = 0; id < count; id++) await under.get(`/${id}`);
    await expect.poll(() => replicas().length, { interval: 5 }).toBe(count);
    for (const replica of replicas())
      await under.index.adopt({ ...replica, status, headers: Object.entries(fields), rules });
    origin.handler = today;
    origin.seen.length = 0;
    const visit = (headers = {}, id = 0) =>
      under.get(`/${id}`, headers).then((got) => `${got.status} ${got.text}`);
    return { ...under, origin, replicas, visit };
  }
  const revalidating =
    (text: string, fields = {}): Handler =>
    ({ headers }, response) =>
      void response.writeHead(headers['if-none-match'] ? 304 : 200, { ...PUBLIC, ...fields }).end(text);

  it.each([
    { fields: { 'cache-control': 'private', 'surrogate-control': 'max-age=600' }, rules: 0 },
    { fields: { etag: '"a"' } },
    { fields: { etag: '"a"', 'cache-control': 'no-cache' } },
    { status: 400 },
  ])('is never served with %j', async (stored) => {
    const { visit, origin } = await upgrade(replying(503, {}, 'down'), stored);
    expect(await visit()).toBe('503 down');
    origin.handler = revalidating('new');
    expect(await visit()).toBe('200 new');
    expect(origin.seen).toHaveLength(2);
  });

  it.each([
    ['refuses outsiders', replying(403, {}, 'new'), '403 new'],
    ['has another body under the same ETag', revalidating('new'), '200 new'],
    ['varies by another header', revalidating('old', { vary: 'accept-language' }), '200 old'],
    ['sets a cookie', revalidating('old', { 'set-cookie': 'a=1' }), '200 old'],
  ])('is dropped if the origin %s', async (_, today, expected) => {
    const { visit, origin } = await upgrade(today, { threads: 1 });
    expect(await visit()).toBe(expected);
    expect(origin.seen).toHaveLength(2);
  });

  it('is not revalidated with its validator once it has expired', async () => {
    const { visit, index } = await upgrade(revalidating('new'));
    index.age(601_000);
    expect(await visit()).toBe('200 new');
  });

  it('is confirmed once, by the start of a large body', async () => {
    const body = 'a'.repeat(100_000);
    const { visit, origin } = await upgrade(
      replying(206, { ...PUBLIC, 'content-range': 'bytes 0-32767/100000' }, body.slice(0, 32_768)),
      { body },
    );
    const german = { 'accept-language': 'de' };
    const all = [...(await Promise.all([visit(german), visit({ ...german, cookie: 'a=1' })])), await visit()];
    expect(all.map((one) => one === `200 ${body}`)).toEqual([true, true, true]);
    expect(origin.seen).toMatchObject([
      { headers: { range: 'bytes=0-32767', ...german, 'x-forwarded-for': '198.51.100.1' } },
    ]);
  });

  it('is kept, but not served, while the origin fails', async () => {
    const { visit, replicas } = await upgrade(replying(503, {}, 'down'));
    expect(await visit()).toBe('503 down');
    expect(replicas()).toHaveLength(1);
  });

  it.each([0, 1])('keeps its body, but none of its headers, with %i threads', async (threads) => {
    const fields = { ...PUBLIC, 'x-token': 'alice' };
    const { get, origin, replicas } = await upgrade(revalidating('old', { 'surrogate-key': 'new' }), {
      fields,
      threads,
    });
    for (const _ of [1, 2, 3]) expect((await get('/0')).headers).not.toHaveProperty('x-token');
    expect(origin.seen).toHaveLength(1);
    expect(replicas()).toMatchObject([{ tags: ['new'] }]);
  });

  it.each([
    { ...PUBLIC, 'cache-control': 'max-age=600, must-revalidate' },
    { 'cache-control': 'public, max-age=600' },
  ])('is fetched again if only its end may be personal, with %j', async (fields) => {
    const start = 'a'.repeat(40_000);
    const { visit } = await upgrade(replying(200, fields, `${start}guest`), {
      fields,
      body: `${start}alice`,
    });
    expect((await visit()).slice(-5)).toBe('guest');
  });

  it('is confirmed at the same time as many others', async () => {
    const count = 40;
    const all = Promise.withResolvers<void>();
    const held: Handler = async (_, response) => {
      if (origin.seen.length === count) all.resolve();
      await all.promise;
      response.writeHead(200, PUBLIC).end('old');
    };
    const { visit, origin } = await upgrade(held, { count });
    await Promise.all(Array.from({ length: 2 * count }, (_, at) => visit({}, at % count)));
    expect(origin.seen).toHaveLength(count);
  });
});
