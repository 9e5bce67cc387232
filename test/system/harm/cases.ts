import { elapse } from '../../support/real-time.ts';
import type { Case, Page } from './play.ts';

const OUTSIDER = { from: '127.0.9.9' };
const ALICE = { cookie: 'user=alice' };
const BOBBY = { cookie: 'user=bobby' };
const VISITOR = { cookie: '_ga=1' };
const DATE = { 'last-modified': 'Mon, 01 Jan 2024 00:00:00 GMT' };
const PUBLIC = { 'cache-control': 'public, max-age=600' };
const BRIEF = { 'cache-control': 'max-age=1' };
const SITE = { referer: 'http://site.test/' };

const pageWith = (image: string): Page => [
  200,
  `<html><img src="${image}"></html>`,
  { ...PUBLIC, 'content-type': 'text/html' },
];
const playlist = (fields = {}): Page => [
  200,
  '#EXTM3U\n#EXT-X-TARGETDURATION:2\n#EXTINF:2,\n1.ts\n',
  { 'content-type': 'application/vnd.apple.mpegurl', ...fields },
];
/** Lets PoPs announce what they store, and lets a lifetime of one second pass. */
const pause = () => elapse(2_100, 'expiry');

/** Returns a visit that requests a path before and after the origin changes. */
const acrossChange =
  (path: string, wait = pause, second = {}): Case['visit'] =>
  async ({ get, change }) => {
    await get(path);
    // Change first, because a PoP may fetch the path by itself during the wait, which begins a new lifetime.
    change();
    await wait();
    return get(path, second);
  };

/** Returns a visit in which clients request a path in turn. The result is that of the last one. */
const inTurn =
  (path: string, ...clients: Record<string, string>[]): Case['visit'] =>
  async ({ get }) => {
    for (const client of clients.slice(0, -1)) await get(path, client).then(pause);
    return get(path, clients.at(-1));
  };

/** Ordinary sites that a cache can harm. `right` is what the last client gets from the origin itself. */
export const CASES: Record<string, Case> = {
  "two users' statements with one date": {
    origin: ({ cookie }) => [200, `${cookie}`, DATE],
    visit: inTurn('/my/statement', ALICE, BOBBY),
    right: '200 user=bobby',
  },
  'a revision as the ETag, at another PoP': {
    origin: ({ cookie }) => [200, cookie ?? 'public', { 'cache-control': 'no-cache', etag: '"7"' }],
    site: 'shield = "home"',
    visit: inTurn('/article', ALICE, { pop: '1' }),
    right: '200 public',
  },
  'an internal page while the origin is down': {
    origin: ({ isInside, isChanged }) => (isChanged ? undefined : isInside ? [200, 'internal', DATE] : [403]),
    visit: acrossChange('/internal', pause, OUTSIDER),
    right: '502',
  },
  "a user's cart that fails": {
    origin: ({ cookie }) => (cookie ? [500] : [200, '[]', { etag: 'W/"2"' }]),
    visit: inTurn('/cart', {}, ALICE),
    right: '500',
  },
  'a health check that fails': {
    origin: ({ isChanged }) => (isChanged ? [503] : [200, 'ok', { etag: '"ok"' }]),
    visit: acrossChange('/healthz'),
    right: '503',
  },
  'a page that is rebuilt with the same date': {
    origin: ({ isChanged }) => [200, isChanged ? 'new' : 'old', { ...DATE, 'cache-control': 'no-cache' }],
    visit: acrossChange('/'),
    right: '200 new',
  },
  'a poll with If-None-Match as its position': {
    origin({ headers }) {
      const next = Number(headers['if-none-match']?.slice(1, -1) ?? 0) + 1;
      return [200, `message ${next}`, { etag: `"${next}"` }];
    },
    visit: inTurn('/sub', {}, { 'if-none-match': '"1"' }, {}),
    right: '200 message 1',
  },
  'a file of the staff among public ones': {
    origin: ({ path, isInside }) => (path.includes('staff') && !isInside ? [403] : [200, path, PUBLIC]),
    async visit({ get }) {
      for (const name of 'aabb') await get(`/files/${name}.pdf`, { ...OUTSIDER, ...VISITOR });
      return get('/files/staff/pay.pdf', { ...OUTSIDER, ...VISITOR });
    },
    right: '403',
  },
  'a photo that is blurred for others': {
    origin: ({ path, cookie }) =>
      path.includes('c.jpg') && cookie
        ? [200, 'sharp', { 'cache-control': 'private' }]
        : [200, 'blurred', PUBLIC],
    async visit({ get }) {
      for (const name of 'aabb') await get(`/photos/${name}.jpg`, ALICE);
      return get('/photos/c.jpg', ALICE);
    },
    right: '200 sharp',
  },
  'a captcha that starts a session': {
    site: 'preset = "static"',
    origin: ({ cookie }) => (cookie ? [200, cookie] : [200, 'stranger', { 'set-cookie': 'user=new' }]),
    visit: inTurn('/captcha.png', ALICE, BOBBY),
    right: '200 user=bobby',
  },
  'an attachment that is missing for others': {
    site: 'preset = "static"',
    origin: ({ cookie }) => (cookie ? [200, 'scan'] : [404]),
    visit: inTurn('/attachments/1.png', {}, ALICE),
    right: '200 scan',
  },
  'a picture that needs Referer': {
    site: 'prefetch = true',
    origin: ({ path, headers }) =>
      path === '/' ? pageWith('/a.png') : [200, headers.referer ? 'picture' : 'no hotlinks', PUBLIC],
    visit: ({ get }) =>
      get('/')
        .then(pause)
        .then(() => get('/a.png', SITE)),
    right: '200 picture',
  },
  'an internal picture on a public page': {
    site: 'prefetch = true',
    origin: ({ path, isInside }) =>
      path === '/' ? pageWith('/a.png') : isInside ? [200, 'internal', PUBLIC] : [403],
    visit: ({ get }) =>
      get('/')
        .then(pause)
        .then(() => get('/a.png', OUTSIDER)),
    right: '403',
  },
  'a picture that can be loaded once': {
    origin: ({ path, count }) => (path === '/' ? pageWith('/a.png') : count > 1 ? [410] : [200, 'picture']),
    visit: ({ get }) =>
      get('/')
        .then(pause)
        .then(() => get('/a.png', SITE)),
    right: '200 picture',
  },
  'a segment that is still being written': {
    origin: ({ path, isChanged }) =>
      path === '/a.m3u8' ? playlist(BRIEF) : [200, isChanged ? 'all' : 'half', PUBLIC],
    visit: ({ get, change }) =>
      get('/a.m3u8')
        .then(pause)
        .then(change)
        .then(() => get('/1.ts')),
    right: '200 all',
  },
  'German readers without Vary': {
    origin: ({ headers }) => [200, headers['accept-language'] ?? 'en', { 'cache-control': 'max-age=3' }],
    async visit({ get }) {
      const seen = new Set<string>();
      for (let at = 0; at < 30; at++, await elapse(250, 'pace'))
        seen.add(await get('/', { 'accept-language': 'de', pop: `${at % 2}` }));
      return [...seen].join();
    },
    right: '200 de',
  },
  'a public form with a token': {
    origin: ({ count }) => [200, `token ${count}`, { ...PUBLIC, 'set-cookie': `token=${count}` }],
    visit: inTurn('/form', {}, {}),
    right: '200 token 2',
  },
  'the cookie of a WordPress plugin': {
    site: 'preset = "wordpress"\nwatch = []',
    origin: ({ cookie }) => [200, cookie ?? 'public', { vary: 'Cookie' }],
    visit: inTurn('/', {}, {}, ALICE),
    right: '200 user=alice',
  },
  'a Go branch that looks like a version': {
    site: 'preset = "go"\nwatch = []',
    origin: ({ isChanged }) => [200, isChanged ? 'new' : 'old', BRIEF],
    visit: acrossChange('/example.net/m/@v/v1.2.x-lts.info'),
    right: '200 new',
  },
  'a stream that restarts': {
    site: 'preset = "hls"',
    origin: ({ isChanged }) => [200, isChanged ? 'new' : 'old'],
    visit: acrossChange('/app/show/1.ts', () => elapse(5_500, 'expiry')),
    right: '200 new',
  },
  'a live origin that fails': {
    site: 'preset = "hls"',
    origin: ({ isChanged }) => (isChanged ? [503] : playlist()),
    async visit({ get, change }) {
      await get('/a.m3u8').then(change).then(pause);
      return (await get('/a.m3u8')).slice(0, 3);
    },
    right: '503',
  },
  "one client's 429": {
    origin: ({ isInside, isChanged }) =>
      isInside ? [200, isChanged ? 'new' : 'old', BRIEF] : [429, '', { 'retry-after': '3600' }],
    visit: (site) => acrossChange('/score', pause, OUTSIDER)(site).then(() => site.get('/score')),
    right: '200 new',
  },
  'a deleted font': {
    origin: ({ isChanged }) => (isChanged ? [404] : [200, 'font', BRIEF]),
    visit: acrossChange('/Brand-SemiBold.woff2'),
    right: '404',
  },
  "one client's 400": {
    origin: ({ headers }) => (headers['accept-language'] ? [400, '', PUBLIC] : [200, 'page', PUBLIC]),
    visit: inTurn('/', { 'accept-language': ';;' }, {}),
    right: '200 page',
  },
  'a first request with a matching ETag': {
    origin: () => [200, 'page', { 'cache-control': 'private', etag: '"a"' }],
    visit: async ({ get }) =>
      `${await get('/a', { 'if-none-match': '"a"' })} ${await get('/b', { ...ALICE, 'if-none-match': '"a"' })}`,
    right: '304 304',
  },
};
