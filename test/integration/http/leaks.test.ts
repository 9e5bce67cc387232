import { afterEach, describe, expect, it } from 'vitest';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../edge-under-test.ts';
import { type Handler, type OriginUnderTest, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;

async function begin(handler: Handler, setting: Partial<EdgeSetting> = {}) {
  origin = await startOrigin(handler);
  under = await startEdge({ origin: origin.url, ...setting });
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

async function visit(cookie?: string, path = '/page') {
  const response = await fetch(under.url + path, { headers: cookie ? { cookie } : {}, redirect: 'manual' });
  return `${response.status} ${await response.text()}`;
}
const replicas = () => [...under.index.replicas.values()].flat();
const stored = () => expect.poll(() => replicas().length, { interval: 5 }).toBe(1);

describe('A private page', () => {
  const personal =
    (fields: Record<string, string>): Handler =>
    ({ headers }, response) =>
      void response.writeHead(200, fields).end(headers.cookie);

  it.each([
    { 'cache-control': 'private', 'surrogate-control': 'max-age=600' },
    { 'cache-control': 'no-store, Private', 'cdn-cache-control': 'public, max-age=600' },
    { 'cache-control': 'private; max-age=0', 'surrogate-control': 'max-age=600' },
    { 'cache-control': 'private="", max-age=600' },
    { 'cache-control': 'max-age=600', 'surrogate-control': 'private, max-age=600' },
  ])('is not shared with %j', async (fields) => {
    await begin(personal(fields));
    expect([await visit('alice'), await visit('bob')]).toEqual(['200 alice', '200 bob']);
  });

  it('is shared if a rule ignores that', async () => {
    const rules = [{ name: 'forced', ignore: ['no-store'], key: { cookies: [] } }];
    await begin(personal({ 'cache-control': 'private', 'surrogate-control': 'max-age=600' }), {
      site: { rules },
    });
    await visit();
    await stored();
  });

  it('keeps a private field from the store despite Surrogate-Control', async () => {
    await begin(
      personal({ 'cache-control': 'private="x-user"', 'surrogate-control': 'max-age=600', 'x-user': 'a' }),
    );
    await visit();
    await stored();
    expect(replicas()[0]?.headers.map(([name]) => name)).not.toContain('x-user');
  });
});

/** A static page behind middleware, which renews the session of members and sends guests away. */
const guarded =
  (control: string): Handler =>
  ({ headers }, response) => {
    if (!headers.cookie) return void response.writeHead(307, { location: '/login' }).end('sign in');
    const fields = { 'cache-control': control, 'set-cookie': 'session=2', etag: '"a"' };
    response.writeHead(headers['if-none-match'] ? 304 : 200, fields).end('members');
  };

describe('A page that renews a session', () => {
  it.each(['s-maxage=31536000', 'public, max-age=600', 'max-age=600, no-cache="set-cookie"'])(
    'is not shared with %s',
    async (control) => {
      await begin(guarded(control));
      expect([await visit('session=1'), await visit()]).toEqual(['200 members', '307 sign in']);
    },
  );

  it('is not renewed for all by the revalidation of a member', async () => {
    await begin((_, response) => {
      response.writeHead(200, { 'cache-control': 's-maxage=60', etag: '"a"' }).end('members');
    });
    await visit();
    await stored();
    under.demand.push(61_000);
    origin.handler = guarded('s-maxage=60');
    expect([await visit('session=1'), await visit()]).toEqual(['200 members', '307 sign in']);
  });

  it('is shared if its request had no cookie', async () => {
    await begin((_, response) => {
      response.writeHead(200, { 'cache-control': 's-maxage=60', 'set-cookie': 'visitor=1' }).end('all');
    });
    await visit();
    await stored();
    expect(await visit('visitor=1')).toBe('200 all');
    expect(origin.seen).toHaveLength(1);
  });
});

describe.each([0, 1])('A response that an older release stored, with %i threads', (threads) => {
  const HTML = { 'content-type': 'text/html' };
  const FRESH = { 'cache-control': 'max-age=600' };
  const status =
    (code: number): Handler =>
    (_, response) =>
      void response.writeHead(code).end('new');

  async function upgradeWith(fields: Record<string, string>, today: Handler) {
    await begin((_, response) => void response.writeHead(200, FRESH).end('old'), { threads });
    await visit();
    await stored();
    for (const replica of replicas())
      await under.index.adopt({ ...replica, headers: Object.entries(fields), rules: 0 });
    origin.handler = today;
    origin.seen.length = 0;
  }
  const asked = () => origin.seen.map(({ method, headers }) => `${method} ${headers['user-agent']}`);

  it.each([
    { 'cache-control': 'private', 'surrogate-control': 'max-age=600' },
    { 'cache-control': 's-maxage=600' },
    { 'cache-control': 'max-age=600, no-cache="set-cookie"' },
  ])('is fetched again with %j', async (fields) => {
    await upgradeWith(fields, status(200));
    expect(await visit()).toBe('200 new');
    expect(asked()).toEqual(['GET node']);
  });

  it.each([
    [401, FRESH],
    [307, { ...HTML, 'cache-control': 'public, max-age=600' }],
  ])('is dropped if the origin gives guests a %i', async (code, fields) => {
    await upgradeWith(fields, status(code));
    expect(await visit()).toBe(`${code} new`);
    expect(replicas()).toEqual([]);
  });

  it('costs one HEAD if the origin gives it to guests', async () => {
    await upgradeWith({ ...HTML, ...FRESH }, status(200));
    expect(await Promise.all([visit(), visit('a=1')])).toEqual(['200 old', '200 old']);
    expect(await visit()).toBe('200 old');
    expect(asked()).toEqual(['HEAD Presage']);
  });

  it('costs no request if it is a public file', async () => {
    await upgradeWith({ 'cache-control': 'public, max-age=600', 'content-type': 'image/png' }, status(200));
    expect(await visit()).toBe('200 old');
    expect(asked()).toEqual([]);
  });

  it.each([
    ['text/html', '503 new'],
    ['image/png', '200 old'],
  ])('with the type %s gives %s while the origin fails', async (type, expected) => {
    await upgradeWith({ ...FRESH, 'content-type': type }, status(503));
    expect(await visit()).toBe(expected);
  });
});
