import { afterEach, expect, it } from 'vitest';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { begin, end, get, held, under } from './fill-fixture.ts';

afterEach(end);

let reply: { status: number; body: string; headers?: Record<string, string> };

/** Stores the body `old`, and lets six seconds pass. */
async function store(keys: object, path: string, headers = {}): Promise<void> {
  const {
    origin: _origin,
    secret: _secret,
    accessKeys: _keys,
    ...site
  } = readSite({ id: 'www', hosts: ['*'], origin: 'http://o', ...keys });
  reply = { status: 200, body: 'old', headers };
  await begin((_, response) => void response.writeHead(reply.status, reply.headers).end(reply.body), {
    options: { staleIfErrorSeconds: 3600 },
    site,
  });
  await get(path);
  await expect.poll(() => held(path), { interval: 5 }).toHaveLength(1);
  under.demand.push(6_000);
}

const read = async (path: string) => String((await get(path)).bytes);
const BRIEF = { 'cache-control': 'max-age=1' };

it.each([
  [{ preset: 'hls' }, '/app/show/1.ts', {}, 200, 'new'],
  [{ preset: 'vod' }, '/film/1.ts', {}, 200, 'old'],
  [{ preset: 'hls' }, '/app/show/index.m3u8', {}, 503, 'new'],
  [{ preset: 'hls' }, '/app/show/index.mpd', BRIEF, 503, 'new'],
  [{}, '/Brand-SemiBold.woff2', BRIEF, 404, 'new'],
  [{ preset: 'static' }, '/assets/Brand-SemiBold.woff2', BRIEF, 404, 'new'],
  [{ preset: 'static' }, '/assets/view-B3xk_9aQ.js', BRIEF, 404, 'old'],
  [{}, '/assets/view-B3xk_9aQ.js', BRIEF, 404, 'new'],
  [{}, '/view.js', { 'cache-control': 'max-age=1, immutable' }, 404, 'new'],
])(
  'With %j, %s with %j and then a %i gets the %s response',
  async (keys, path, headers, status, expected) => {
    await store(keys, path, headers);
    reply = { status, body: 'new' };
    expect(await read(path)).toBe(expected);
  },
);

it.each([
  [{}, {}, 'new'],
  [{ clientAddress: false }, { 'x-api-key': '1' }, 'new'],
  [{ clientAddress: false }, {}, 'old'],
])('With %j, after a 429 for a client with %j, others get the %s score', async (keys, headers, expected) => {
  await store(keys, '/score', BRIEF);
  reply = { status: 429, body: '', headers: { 'retry-after': '3600' } };
  await get('/score', headers);
  reply = { status: 200, body: 'new', headers: BRIEF };
  expect(await read('/score')).toBe(expected);
});
