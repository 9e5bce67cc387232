import { describe, expect, it } from 'vitest';
import { elapse } from '../../../support/real-time.ts';
import { ONE, TWO } from '../certificates.ts';
import type { Handler } from '../origin.ts';
import { edgeFor, FRESH, replying, secureServer, server } from './rig.ts';

const hanging: Handler = () => undefined;

async function pair(first: Handler, second: Handler = replying(200, {}, 'b'), toml = '') {
  const [a, b] = [await server(first), await server(second)];
  return { a, b, edge: await edgeFor(`origin = ["${a.url}", "${b.url}"]\n${toml}`) };
}

describe('A list of origins', () => {
  it.each<[string, Handler, string]>([
    ['200', replying(200, {}, 'a'), 'a'],
    ['404', replying(404, {}, 'a'), 'a'],
    ['500', replying(500, {}, 'a'), 'a'],
    ['502', replying(502), 'b'],
    ['503', replying(503), 'b'],
    ['504', replying(504), 'b'],
    ['a reset', (request) => void request.socket.destroy(), 'b'],
  ])('after %s of the first serves the right response to GET', async (_, handler, text) => {
    const { edge } = await pair(handler);
    expect((await edge.get('/')).text).toBe(text);
  });

  it('sends a POST to the next origin only if nothing was sent', async () => {
    const { a, b, edge } = await pair(replying(503));
    expect((await edge.get('/', {}, 'POST', 'order')).status).toBe(503);
    a.handler = (request) => void request.socket.destroy();
    expect((await edge.get('/', {}, 'POST', 'order')).status).toBe(502);
    expect(b.seen).toEqual([]);
    await a.close();
    expect((await edge.get('/', {}, 'POST', 'order')).text).toBe('b');
    expect(b.seen.map(({ body }) => body)).toEqual(['order']);
  });

  it('passes on the error page of one origin if the other is unreachable', async () => {
    const { b, edge } = await pair(replying(503, { 'retry-after': '9' }, 'maintenance'));
    await b.close();
    expect(await edge.get('/')).toMatchObject({ status: 503, text: 'maintenance' });
  });

  it('skips an origin after three failures, and returns to it after a probe', async () => {
    const { a, edge } = await pair(replying(503));
    for (let sent = 0; sent < 6; sent++) expect((await edge.get(`/${sent}`)).text).toBe('b');
    expect(a.seen).toHaveLength(3);
    edge.skip(10_000);
    for (const path of ['/x', '/y']) await edge.get(path);
    expect(a.seen).toHaveLength(4);
    a.handler = replying(200, {}, 'a');
    edge.skip(10_000);
    for (const path of ['/x', '/y']) expect((await edge.get(path)).text).toBe('a');
  });

  it('uses a skipped origin when the others fail', async () => {
    const { a, b, edge } = await pair(replying(503));
    for (let sent = 0; sent < 3; sent++) await edge.get(`/${sent}`);
    [a.handler, b.handler] = [replying(200, {}, 'a'), replying(503)];
    expect((await edge.get('/')).text).toBe('a');
  });

  it('releases all waiting requests at the third timeout, and does not let the probe wait for one', async () => {
    const rule = 'rules = [{ path = ["/quick/*"], originTimeout = "50ms" }]';
    const { a, edge } = await pair(hanging, undefined, `originTimeout = "1h"\n${rule}`);
    const patient = edge.get('/patient');
    await expect.poll(() => a.seen.length).toBe(1);
    await Promise.all([1, 2, 3].map((number) => edge.get(`/quick/${number}`)));
    expect((await patient).text).toBe('b');

    const late = Promise.withResolvers<void>();
    a.handler = (_request, response) => late.promise.then(() => void response.end('a'));
    edge.skip(10_000);
    expect((await edge.get('/trial')).text).toBe('b');
    late.resolve();
    await expect.poll(() => edge.health.of(a.url).isSkipped).toBe(false);
    expect((await edge.get('/again')).text).toBe('a');
  });

  it.each([
    ['the same', '"1"', 'abcdefgh'],
    ['another', '"2"', undefined],
  ])('completes a body that breaks off only from %s version', async (_, etag, expected) => {
    const { b, edge } = await pair(
      (request, response) => {
        if (request.headers.range) return void request.socket.destroy();
        response.writeHead(200, { ...FRESH, etag: '"1"', 'content-length': 8 });
        response.write('abc', () => void elapse(20, 'slowness').then(() => response.destroy()));
      },
      ({ headers }, response) => {
        const start = Number(/\d+/.exec(headers.range ?? '')?.[0]);
        const fields = { etag, 'content-range': `bytes ${start}-7/8`, 'content-length': 8 - start };
        response.writeHead(206, fields).end('abcdefgh'.slice(start));
      },
    );
    expect((await edge.get('/').catch(() => undefined))?.text).toBe(expected);
    expect(b.seen.map(({ headers }) => headers['if-range'])).toEqual(expected ? ['"1"'] : ['"1"', '"1"']);
  });

  it.each(['private', 'no-store'])(
    'does not repeat a request whose %s response breaks off',
    async (control) => {
      const { a, b, edge } = await pair((_request, response) => {
        response.writeHead(200, { 'cache-control': control, etag: '"1"', 'content-length': 8 });
        response.write('abc', () => void elapse(20, 'slowness').then(() => response.destroy()));
      });
      await expect(edge.get('/one-time-link')).rejects.toThrow();
      expect([...a.seen, ...b.seen].filter(({ headers }) => headers.range)).toEqual([]);
    },
  );

  it.each([
    ['cuts', 'has no lifetime', {}, undefined],
    ['cuts', 'renews the session', { ...FRESH, 'set-cookie': 'session=2' }, undefined],
    ['completes', 'is for all', FRESH, 'abcdefgh'],
  ])('%s the broken response to a member if it %s', async (_does, _has, fields, expected) => {
    const all = { ...fields, etag: '"1"' };
    const { a, b, edge } = await pair(
      ({ headers }, response) => {
        if (headers.range)
          return void response.writeHead(206, { ...all, 'content-range': 'bytes 3-7/8' }).end('defgh');
        response.writeHead(200, { ...all, 'content-length': 8 });
        response.write('abc', () => void elapse(20, 'slowness').then(() => response.destroy()));
      },
      undefined,
      'bypass = true',
    );
    expect((await edge.get('/', { cookie: 'session=1' }).catch(() => undefined))?.text).toBe(expected);
    expect(a.seen.length + b.seen.length).toBe(expected ? 2 : 1);
  });

  it.each([
    ['takes the rest from another origin', '"1"'],
    ['keeps waiting if the other origin has another version', '"2"'],
  ])('after a pause within a body %s', async (_, etag) => {
    const isAsked = Promise.withResolvers<void>();
    const { edge } = await pair(
      async (request, response) => {
        if (request.headers.range) return void request.socket.destroy();
        response.writeHead(200, { etag: '"1"', 'content-length': 6 }).write('abc');
        if (etag !== '"1"') await isAsked.promise.then(() => response.end('def'));
      },
      (_request, response) => {
        response.writeHead(206, { etag, 'content-range': 'bytes 3-5/6', 'content-length': 3 });
        response.end(etag === '"1"' ? 'def' : 'xyz', isAsked.resolve);
      },
      'originTimeout = "300ms"',
    );
    expect((await edge.get('/')).text).toBe('abcdef');
  });

  it('asks the origin that has sent a version for its other ranges', async () => {
    const { a, edge } = await pair(
      replying(503),
      replying(200, { etag: '"b"', 'cache-control': 'no-store' }, 'b'),
    );
    await edge.get('/file');
    a.handler = replying(200, {}, 'a');
    expect((await edge.get('/file', { range: 'bytes=0-', 'if-range': '"b"' })).text).toBe('b');
    expect((await edge.get('/file')).text).toBe('a');
  });
});

describe('An origin that sends a range with status 200', () => {
  it('does not get the range stored as the file', async () => {
    const origin = await server((request, response, seen) => {
      const part = replying(200, { ...FRESH, 'content-range': 'bytes 2-3/6' }, 'cd');
      return (seen.headers.range ? part : replying(200, FRESH, 'abcdef'))(request, response, seen);
    });
    const edge = await edgeFor(`origin = "${origin.url}"`);
    expect(await edge.get('/', { range: 'bytes=2-3' })).toMatchObject({ status: 206, text: 'cd' });
    expect((await edge.get('/')).text).toBe('abcdef');
  });
});

describe('An origin by path', () => {
  it("gets neither the site's credentials nor its Host", async () => {
    const [main, api] = [await server(replying(200)), await server(replying(200))];
    const edge = await edgeFor(
      `origin = "${main.url}"
      originHost = "$origin"
      originAuth = { kind = "header", name = "X-Key", secret = "key" }
      rules = [{ path = ["/api/*"], origin = "${api.url}/v1" }]`,
      { key: 'sesame\n' },
    );
    await edge.get('/page', { 'x-key': 'forged' });
    await edge.get('/api/users');
    expect(main.seen).toMatchObject([{ url: '/page', headers: { host: main.host, 'x-key': 'sesame' } }]);
    expect(api.seen).toMatchObject([{ url: '/v1/api/users', headers: { host: 'www.test' } }]);
    expect(api.seen[0]?.headers['x-key']).toBeUndefined();
  });
});

describe('originTls', () => {
  it.each([
    ['{ name = "one.example", ca = "one.pem" }', 200, 'one.example'],
    ['{ ca = "one.pem" }', 200, 'false'],
    ['{ name = "two.example", ca = "one.pem" }', 502, 'ORIGIN_TLS'],
    ['{ name = "one.example", ca = "two.pem" }', 502, 'ORIGIN_TLS'],
    ['{ name = "one.example" }', 502, 'ORIGIN_TLS'],
  ])('= %s yields %i', async (tls, status, text) => {
    const url = await secureServer(({ socket }, response) =>
      response.end(String((socket as { servername?: unknown }).servername)),
    );
    const edge = await edgeFor(`origin = "${url}"\noriginTls = ${tls}`, {
      'one.pem': `${ONE.key}\n${ONE.certificate}`,
      'two.pem': TWO.certificate,
    });
    expect(await edge.get('/')).toMatchObject({ status, text: expect.stringContaining(text) });
    expect(JSON.stringify(edge.site)).not.toContain('PRIVATE KEY');
  });
});
