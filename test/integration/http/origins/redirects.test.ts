import { describe, expect, it } from 'vitest';
import { ONE } from '../certificates.ts';
import { edgeFor, FRESH, replying, secureServer, server } from './rig.ts';

/** An origin that redirects to a storage server. */
async function redirecting(toml: string, redirect: Record<string, string> = {}, host = '127.0.0.1') {
  const fields = { 'cache-control': 'public, max-age=60', 'set-cookie': 'storage=1' };
  const storage = await server(replying(200, fields, 'content'));
  const location = `${storage.url.replace('127.0.0.1', host)}/blob?signature=1`;
  const origin = await server(replying(307, { location, ...redirect }));
  return {
    storage,
    origin,
    location,
    edge: await edgeFor(`origin = "${origin.url}"\n${toml}`, { key: 'sesame' }),
  };
}

describe('follow', () => {
  const LISTED = 'follow = ["127.0.0.1"]';

  it("stores the target under the client's URL, without the cookie of the other host", async () => {
    const { storage, origin, edge } = await redirecting(LISTED);
    const responses = [await edge.get('/file'), await edge.get('/file')];
    expect(responses.map(({ text, headers }) => [text, headers['set-cookie']])).toEqual([
      ['content', undefined],
      ['content', undefined],
    ]);
    expect(origin.seen).toHaveLength(1);
    expect(storage.seen).toMatchObject([{ url: '/blob?signature=1', headers: { host: storage.host } }]);
  });

  it('gives another host no credentials, cookies or fixed headers', async () => {
    const { storage, edge } = await redirecting(
      `${LISTED}
      originAuth = { kind = "header", name = "x-key", secret = "key" }
      requestHeaders = { user-agent = "fixed", x-tenant = "7" }`,
    );
    await edge.get('/file', { authorization: 'Bearer a', cookie: 'a=1', 'x-api-key': 'a', accept: '*/*' });
    const names = Object.keys(storage.seen[0]?.headers ?? {});
    expect(names.toSorted()).toEqual(['accept', 'cdn-loop', 'connection', 'host']);
  });

  it.each<[string, Record<string, string>, Record<string, string>]>([
    ['Authorization', { authorization: 'Bearer a' }, {}],
    ['a cookie', { cookie: 'session=a' }, {}],
    ['a private redirect', {}, { 'cache-control': 'private' }],
    ['a redirect that is stale at once', {}, { 'cache-control': 'max-age=0' }],
  ])('does not share a public target that was reached with %s', async (_, headers, redirect) => {
    const { origin, edge } = await redirecting(LISTED, redirect);
    expect((await edge.get('/file', headers)).text).toBe('content');
    origin.handler = replying(403);
    expect((await edge.get('/file')).status).toBe(403);
  });

  const RULED = 'lifetime = "1d"\nignore = ["lifetime"]';
  it.each<[string, boolean, string, string, Record<string, string>?]>([
    ['a mirror', true, '/pub/pool/g++.deb', RULED],
    ['a mirror, without a rule', false, '/pub/pool/g++.deb', ''],
    ['a mirror, with a cookie', false, '/pub/pool/g++.deb', RULED, { cookie: 'a=1' }],
    ['a signed URL', false, '/pool/g++.deb?signature=1', RULED],
    ['another folder', false, '/ann/g++.deb', RULED],
  ])('after a private redirect to %s, shares the file: %s', async (_, isShared, path, rule, headers = {}) => {
    const { storage, origin, edge } = await redirecting(`${LISTED}\n${rule}`);
    origin.handler = replying(302, { location: storage.url + path, 'cache-control': 'private, no-cache' });
    expect((await edge.get('/pool/g%2b%2b.deb', headers)).text).toBe('content');
    origin.handler = replying(403);
    expect((await edge.get('/pool/g%2b%2b.deb')).status).toBe(isShared ? 200 : 403);
  });

  it.each([
    ['no list', '', 'GET'],
    ['another host', 'follow = ["*.example.net"]', 'GET'],
    ['another port', 'follow = ["127.0.0.1:1"]', 'GET'],
    ['an exception', 'follow = ["*", "!127.*"]', 'GET'],
    ['POST', LISTED, 'POST'],
  ])('leaves the redirect to the client for %s', async (_, toml, method) => {
    const { storage, location, edge } = await redirecting(toml);
    expect(await edge.get('/file', {}, method)).toMatchObject({ status: 307, headers: { location } });
    expect(storage.seen).toEqual([]);
  });

  it.each(['127.0.0.1', 'localhost', '2130706433', '[::ffff:127.0.0.1]'])(
    'does not let a star lead to the private address of %s',
    async (host) => {
      const { storage, edge } = await redirecting('follow = ["*"]', {}, host);
      const { status, headers } = await edge.get('/file');
      expect([status, headers['proxy-status']]).toEqual([502, '"pop-1"; error=destination_ip_prohibited']);
      expect(storage.seen).toEqual([]);
    },
  );

  it('does not let another host lead back to a private origin', async () => {
    const { storage, origin } = await redirecting('');
    const edge = await edgeFor(`origin = "${origin.url}"\nfollow = ["${storage.host}", "*"]`);
    storage.handler = replying(302, { location: `${origin.url}/admin` });
    expect((await edge.get('/file')).status).toBe(502);
    expect(origin.seen.map(({ url }) => url)).toEqual(['/file']);
  });

  it('does not follow from HTTPS to HTTP', async () => {
    const storage = await server(replying(200));
    const url = await secureServer((_request, response) =>
      response.writeHead(302, { location: storage.url }).end(),
    );
    const edge = await edgeFor(`origin = "${url}"\noriginTls.ca = "ca.pem"\n${LISTED}`, {
      'ca.pem': ONE.certificate,
    });
    expect([(await edge.get('/file')).status, storage.seen]).toEqual([302, []]);
  });

  it('asks the origin once for the slices of a file, and again when their target fails', async () => {
    const MIB = 1024 ** 2;
    let valid = '/first';
    const storage = await server(({ url, headers }, response) => {
      if (url !== valid) return void response.writeHead(403).end();
      const [first = 0, last = 0] = headers.range?.match(/\d+/g)?.map(Number) ?? [];
      const range = {
        'content-range': `bytes ${first}-${last}/${20 * MIB}`,
        'content-length': last - first + 1,
      };
      response.writeHead(206, { ...FRESH, ...range, etag: '"1"' }).end(Buffer.alloc(last - first + 1));
    });
    const origin = await server(
      (_request, response) => void response.writeHead(307, { location: storage.url + valid }).end(),
    );
    const edge = await edgeFor(`origin = "${origin.url}"\n${LISTED}`);
    const read = async (slice: number) =>
      (await edge.get('/film', { range: `bytes=${slice * MIB}-${(slice + 1) * MIB - 1}` })).status;
    expect([await read(0), await read(5), await read(9), origin.seen.length]).toEqual([206, 206, 206, 1]);
    valid = '/second';
    expect([await read(13), await read(17), origin.seen.length]).toEqual([206, 206, 2]);
  });

  it('follows five redirects of the origin to itself with its credentials, but not six', async () => {
    const origin = await server(({ url = '' }, response) => {
      const left = Number(url.slice(1));
      response.writeHead(left > 0 ? 302 : 200, { location: `${left - 1}` }).end();
    });
    const auth = 'originAuth = { kind = "header", name = "x-key", secret = "key" }';
    const edge = await edgeFor(`origin = "${origin.url}"\nfollow = ["*"]\n${auth}`, { key: 'sesame' });
    expect((await edge.get('/5')).status).toBe(200);
    expect(origin.seen.map(({ headers }) => headers['x-key'])).toEqual(Array(6).fill('sesame'));
    expect((await edge.get('/6')).text).toContain('ORIGIN_REDIRECT');
  });
});

describe('Location', () => {
  it('never shows the address of the origin', async () => {
    const origin = await server(({ headers }, response) => {
      response.writeHead(302, { 'cache-control': 'no-store', location: String(headers['x-to']) }).end();
    });
    const { port } = new URL(origin.url);
    const edge = await edgeFor(`origin = "${origin.url}/app"\noriginHost = "app.internal"`);
    const plain = await edgeFor(`origin = "${origin.url}"`);
    for (const [site, sent, expected = sent] of [
      [edge, `${origin.url}/app/a?b=%7e#c`, 'http://www.test/a?b=%7e#c'],
      [edge, 'http://app.internal/app/a', 'http://www.test/a'],
      [edge, `//APP.internal:${port}/app`, 'http://www.test/'],
      [edge, 'https://app.internal/app/a', 'https://www.test/a'],
      [edge, '/app/a', '/a'],
      [edge, '/app//other.example'],
      [edge, '/application'],
      [edge, 'a/b'],
      [edge, 'http://other.example/app/a'],
      [edge, 'http://127.0.0.1:1/app/a'],
      [plain, `http://www.test:${port}/folder/`, 'http://www.test/folder/'],
      [plain, 'https://www.test/a'],
    ] as const)
      expect((await site.get('/page', { 'x-to': sent })).headers.location).toBe(expected);
  });
});
