import { expect, it, onTestFinished } from 'vitest';
import { startEdge } from '../../support/edge-under-test.ts';
import { siteOf } from './checks/crowd.ts';
import { type Handler, startOrigin } from './origin.ts';

const TOKEN = { authorization: 'Bearer alice' };

async function begin(handler: Handler, toml = '') {
  const origin = await startOrigin(handler);
  const under = await startEdge({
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
