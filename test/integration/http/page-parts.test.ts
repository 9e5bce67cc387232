import { connect } from 'node:http2';
import { text } from 'node:stream/consumers';
import { createGzip } from 'node:zlib';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Part } from '../../../protocol/placement/replica-utility.ts';
import { type EdgeSetting, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { ONE } from './certificates.ts';
import { startOrigin } from './origin.ts';

const PAGE = `<link rel=stylesheet href="/a.css?v=1" crossorigin><link rel=stylesheet href=/print.css media=print>
  <link rel=stylesheet href="https://www.example//other.example/x.css"><script src=/a.js></script><script src=/late.js defer></script>
  <body><img src=/a.png><script src=/me/token.js></script>`;
const HINTS = [
  '</a.css?v=1>; rel=preload; as=style; crossorigin',
  '</b.css>; rel=preload; as=style',
  '</a.js>; rel=preload; as=script',
].join(', ');
const NAVIGATION = { 'sec-fetch-dest': 'document', accept: 'text/html,image/avif,image/apng,*/*;q=0.8' };
const MEMBER = { ...NAVIGATION, cookie: 'session=1' };
const RULES = [
  { name: 'assets', path: ['/a.*'], stripCookies: true },
  { name: 'session', cookie: ['session'], bypass: true },
  { name: 'banned', cookie: ['banned'], respond: 403 },
];

async function start(setting: Partial<EdgeSetting> = {}, control = 'max-age=60') {
  const ordered: Part[] = [];
  const rest = Promise.withResolvers<void>();
  const origin = await startOrigin(({ url = '' }, response) => {
    const isStyle = url.includes('.css');
    const head = { 'cache-control': control, 'content-type': isStyle ? 'text/css' : 'text/html' };
    if (url !== '/slow')
      return void response
        .writeHead(200, head)
        .end(isStyle ? '@import "b.css"; @import "c.css" print;' : PAGE);
    const gzip = createGzip();
    gzip.pipe(response.writeHead(200, { ...head, 'content-encoding': 'gzip' }));
    gzip.write(PAGE);
    gzip.flush();
    void rest.promise.then(() => gzip.end());
  });
  const under = await startEdge({
    origin: origin.url,
    deps: { prefetch: (parts) => void ordered.push(...parts) },
    ...setting,
    site: { rules: RULES, prefetch: true, ...setting.site },
  });
  const { port } = await listenOn(under.edge, ONE);
  const session = connect(`https://127.0.0.1:${port}`, { rejectUnauthorized: false });
  onTestFinished(async () => {
    session.destroy();
    await under.close();
    await origin.close();
  });
  /** Returns the Link of the first 103. */
  async function get(path: string, headers: object = {}) {
    let link: unknown;
    const stream = session.request({
      ':path': path,
      ':authority': 'www.example',
      'accept-encoding': 'gzip',
      ...headers,
    });
    await text(stream.on('headers', (interim) => (link ??= interim.link)));
    await under.edge.fills.written();
    return link;
  }
  const paths = () => ordered.map(({ key }) => key.replace('www.example', ''));
  return { origin, under, get, ordered, paths, finish: rest.resolve };
}

describe('The parts of a page', () => {
  it('are only its code if the page cannot be reused, because a picture may be a captcha', async () => {
    const { get, paths, under } = await start({}, 'no-cache');
    under.edge.core.context.deps.fetchTimes.firstByte(under.site.id, 0);
    await get('/', NAVIGATION);
    await expect.poll(() => under.metrics.counts.get('scans_total html scanned')).toBe(1);
    expect(paths()).toEqual(['/a.css?v=1', '/a.js']);
  });

  it('are ordered before its end, blockers first', async () => {
    const { get, ordered, paths, finish } = await start();
    const page = get('/slow', NAVIGATION);
    await expect.poll(paths).toContain('/a.png');
    expect(paths().indexOf('/a.js')).toBeLessThan(paths().indexOf('/print.css'));
    expect(ordered[paths().indexOf('/a.png')]?.clientHeaders).toContain(
      'accept: image/avif,image/apng,image/svg+xml,image/*,*/*;q=0.8',
    );
    finish();
    await page;
  });

  it.each(['session=1', 'theme=1'])(
    'are only its code under stripCookies for the cookie %s',
    async (cookie) => {
      const { get, ordered, paths, under } = await start();
      // The other parts then wait for no head start.
      under.edge.core.context.deps.fetchTimes.firstByte(under.site.id, 0);
      await get('/', { ...NAVIGATION, cookie });
      await expect.poll(() => under.metrics.counts.get('scans_total html scanned')).toBe(1);
      await get('/', { ...NAVIGATION, authorization: 'Bearer a' });
      expect(paths()).toEqual(['/a.css?v=1', '/a.js']);
      expect(ordered.map(({ isLocal }) => isLocal)).toEqual([true, true]);
    },
  );
});

describe('Early hints', () => {
  it.each([0, 1])('name the blockers of the page for guests, with %i threads', async (threads) => {
    const { get } = await start({ threads });
    for (const headers of [MEMBER, MEMBER, NAVIGATION]) expect(await get('/', headers)).toBeUndefined();
    await get('/a.css?v=1');
    // The other files may be personal.
    expect(await get('/', MEMBER)).toBe(HINTS.split(', ')[0]);
    for (const path of ['/b.css', '/a.js']) await get(path);
    for (const headers of [NAVIGATION, MEMBER, NAVIGATION, NAVIGATION, MEMBER])
      expect(await get('/', headers)).toBe(HINTS);
    expect(await get('/')).toBeUndefined();
    expect(await get('/', { ...NAVIGATION, cookie: 'banned=1' })).toBeUndefined();
  });

  it.each([0, 1])('leave the first 103 to an origin that sends one, with %i threads', async (threads) => {
    const { get, origin } = await start({ threads });
    const { handler } = origin;
    const link = '</own.css>; rel=preload; as=style';
    origin.handler = (request, response, seen) => {
      if (request.url === '/' || request.headers.cookie) response.writeEarlyHints({ link });
      return handler(request, response, seen);
    };
    for (const path of ['/', '/other', '/a.js']) await get(path);
    expect(await get('/', MEMBER)).toBe(link);
    expect(await get('/other', NAVIGATION)).toContain('/a.js');
    await get('/other', MEMBER);
    expect(await get('/other', MEMBER)).toBe(link);
  });

  it('name only what stays fresh in a browser, however long its URL is', async () => {
    const rules = [{ name: 'ruled', path: ['/ruled.js'], responseHeaders: { 'Cache-Control': 'no-cache' } }];
    const { get, origin } = await start({ site: { rules } });
    const long = `/${'a'.repeat(432)}.js`;
    const scripts: Record<string, Record<string, string>> = {
      '/shared.js': { 'cache-control': 'max-age=0, s-maxage=600' },
      '/unstated.js': { 'cache-control': 's-maxage=600' },
      '/aged.js': { 'cache-control': 'max-age=60, s-maxage=600', age: '90' },
      '/targeted.js': { 'cache-control': 'no-cache', 'cdn-cache-control': 'max-age=600' },
      '/ruled.js': {},
      '/old.js': { 'cache-control': 's-maxage=600', 'last-modified': new Date(1e12).toUTCString() },
      [long]: {},
    };
    const paths = Object.keys(scripts);
    origin.handler = ({ url = '' }, response) =>
      void response
        .writeHead(200, {
          'cache-control': 'max-age=600',
          ...(scripts[url] ?? { 'content-type': 'text/html' }),
        })
        .end(paths.map((path) => `<script src=${path}></script>`).join(''));
    for (const path of ['/', ...paths]) await get(path);
    await expect
      .poll(async () => String(await get('/', NAVIGATION)).match(/\/\w+\.js/g))
      .toEqual(['/old.js', long]);
  });

  it('end with the lifetime of that page', async () => {
    const { get, under } = await start();
    for (const path of ['/', '/a.js']) await get(path);
    expect(await get('/', MEMBER)).toBeDefined();
    under.demand.push(61_000);
    expect(await get('/', MEMBER)).toBeUndefined();
  });

  it.each<[string, Partial<EdgeSetting>]>([
    ['to a front', { options: { trusted: ['127.0.0.1/32'] } }],
    ['without prefetch', { site: { prefetch: false } }],
    ['if the origin authorizes each reader', { site: { rules: [{ name: 'all', authorize: 'origin' }] } }],
  ])('are not sent %s', async (_, setting) => {
    const { get } = await start(setting);
    await get('/a.js');
    for (let round = 0; round < 3; round++) expect(await get('/', NAVIGATION)).toBeUndefined();
  });
});
