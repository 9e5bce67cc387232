import { afterEach, describe, expect, it } from 'vitest';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { type Handler, type OriginUnderTest, startOrigin } from './origin.ts';

const SITE = {
  normalise: { dropParameters: ['utm_*', 'gclid'], sortParameters: false, ignoreQuery: false },
  rules: [{ name: 'pages', lifetime: '10m', key: { cookies: [] } }],
};
const PRIVATE = { 'cache-control': 'private' };

let origin: OriginUnderTest;
let under: EdgeUnderTest;

async function begin(handler: Handler, setting: Partial<EdgeSetting> = {}) {
  origin = await startOrigin(handler);
  under = await startEdge({ origin: origin.url, site: SITE, ...setting });
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

async function visit(path: string, cookie?: string, method = 'GET') {
  const headers = cookie ? { cookie } : {};
  const response = await fetch(under.url + path, { method, headers, redirect: 'manual' });
  return { text: await response.text(), location: response.headers.get('location') };
}
const text = async (path: string, cookie?: string) => (await visit(path, cookie)).text;
const stored = () => expect.poll(() => under.index.replicas.size, { interval: 5 }).toBe(1);

/** Responds with the target and the cookies that it has got. */
const echo =
  (fieldsOf: (cookie: string | undefined, url: string) => Record<string, string>): Handler =>
  ({ url = '', headers: { cookie } }, response) =>
    void response.writeHead(200, fieldsOf(cookie, url)).end(`${url} ${cookie ?? 'guest'}`);

describe('A request from which rules remove something', () => {
  it.each([0, 1])('stays unchanged once its URL is known to be private, with %i threads', async (threads) => {
    await begin(
      echo(() => PRIVATE),
      { threads },
    );
    await text('/account');
    for (const user of ['a=1', 'b=2; c=3', 'd=4'])
      expect(await text('/account?utm_source=x', user)).toBe(`/account?utm_source=x ${user}`);
    await visit('/account', 'e=5', 'HEAD');
    expect(origin.seen.at(-1)?.headers.cookie).toBe('e=5');
  });

  it('keeps a cookie that the origin would otherwise set again', async () => {
    await begin(echo((cookie) => (cookie ? {} : { 'set-cookie': 'lang=en' })));
    await text('/');
    for (const cookie of ['lang=de', 'lang=fr', 'lang=de'])
      expect(await text('/', cookie)).toBe(`/ ${cookie}`);
    expect(await text('/')).toBe('/ guest');
  });

  it('keeps a cookie of the origin on the first visit of a private page', async () => {
    await begin(echo((_, url) => (url === '/a/link' ? { 'set-cookie': 'reset=1; HttpOnly' } : PRIVATE)));
    await visit('/a/link', undefined, 'POST');
    for (let round = 0; round < 3; round += 1)
      expect(await text('/b/form', 'reset=1')).toBe('/b/form reset=1');
  });

  it('keeps a cookie of the origin for guarded files', async () => {
    await begin(({ method, headers: { cookie } }, response) => {
      if (method === 'POST') response.writeHead(200, { 'set-cookie': 'session=1' }).end();
      else response.writeHead(cookie ? 200 : 403).end(cookie ? 'picture' : 'refused');
    });
    await visit('/login', undefined, 'POST');

    for (const name of ['a', 'b', 'b']) expect(await text(`/media/${name}.png`, 'session=1')).toBe('picture');
    expect(await text('/media/b.png')).toBe('refused');
  });

  it('is a hit again after an anonymous client has got a shareable response', async () => {
    await begin(echo(() => PRIVATE));
    await text('/news');
    origin.handler = echo(() => ({}));
    await text('/news');
    await stored();
    expect(await text('/news?gclid=1', 'a=1')).toBe('/news guest');
  });
});

describe('A redirect', () => {
  const to =
    (location: string): Handler =>
    (_, response) =>
      void response.writeHead(301, { location }).end();

  it.each([
    ['/sale/', '/sale/?gclid=a&utm_source=b%20c'],
    ['/sale/?page=2#top', '/sale/?page=2&gclid=a&utm_source=b%20c#top'],
    ['/sale/?gclid=own', '/sale/?gclid=own&utm_source=b%20c'],
    ['https://other.example/sale/', 'https://other.example/sale/'],
  ])('to %s becomes %s for a request with removed parameters', async (location, expected) => {
    await begin(to(location));
    await visit('/sale?gclid=first');
    expect((await visit('/sale?gclid=a&utm_source=b%20c')).location).toBe(expected);
  });

  it.each([0, 1])('from the store gets the parameters of each client, with %i threads', async (threads) => {
    await begin(to('/sale/'), { threads });
    await visit('/sale');
    await stored();
    for (const query of ['', '', '?gclid=a', '?gclid=b', ''])
      expect((await visit(`/sale${query}`)).location).toBe(`/sale/${query}`);
    expect(origin.seen).toHaveLength(1);
  });

  it('stays as it is if the origin has seen the parameters', async () => {
    await begin(to('/sale'), { site: { ...SITE, rules: [{ name: 'all', bypass: true }] } });
    expect((await visit('/sale?gclid=a')).location).toBe('/sale');
  });
});
