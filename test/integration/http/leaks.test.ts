import { afterEach, describe, expect, it } from 'vitest';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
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

/** A static page behind middleware, which renews the session of signed-in users and refuses anonymous clients. */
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

  it('is not renewed for all by the revalidation of a signed-in user', async () => {
    await begin((_, response) => {
      response.writeHead(200, { 'cache-control': 's-maxage=60', etag: '"a"' }).end('members');
    });
    await visit();
    await stored();
    under.demand.push(61_000);
    origin.handler = guarded('s-maxage=60');
    expect([await visit('session=1'), await visit()]).toEqual(['200 members', '307 sign in']);
  });
});
