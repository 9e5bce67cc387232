import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { type ClientHttp2Session, connect } from 'node:http2';
import { request as ask } from 'node:https';
import { connect as connectTcp, type Socket } from 'node:net';
import { connect as connectTls, type TLSSocket } from 'node:tls';
import { Agent, request } from 'undici';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import type { EdgeOptions } from '../../../node/http/cache/context.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { ONE, TWO } from './certificates.ts';
import { type OriginUnderTest, rawExchange, startOrigin } from './origin.ts';

let origin: OriginUnderTest;
let under: EdgeUnderTest;
let listener: { port: number };
const renew = (tls: typeof ONE) => under.edge.listeners.apply({ ...under.edge.listeners.plan, tls });
beforeEach(async () => {
  origin = await startOrigin((message, response) => {
    const proto = String(message.headers['x-forwarded-proto']);
    response.writeHead(200, { 'cache-control': 'max-age=60' }).end(proto);
  });
  under = await startEdge({ origin: origin.url });
  listener = await listenOn(under.edge, ONE);
});
afterEach(async () => {
  await under.close();
  await origin.close();
});

/** Sends one request on a new connection. Returns the certificate's common name and the response body. */
function get(headers: Record<string, string> = {}, maxVersion: 'TLSv1.1' | 'TLSv1.3' = 'TLSv1.3') {
  return new Promise<{ subject: string; body: string }>((resolve, reject) => {
    const options = { host: '127.0.0.1', port: listener.port, path: '/a', agent: false, headers };
    const request = ask(
      { ...options, rejectUnauthorized: false, maxVersion, minVersion: 'TLSv1' },
      async (response) => {
        const { subject } = (response.socket as TLSSocket).getPeerCertificate();
        let body = '';
        for await (const part of response) body += String(part);
        resolve({ subject: String(subject.CN), body });
      },
    );
    request.on('error', reject);
    request.end();
  });
}

describe('TLS listener', () => {
  it('reports the scheme to the origin and treats 443 as the default port', async () => {
    expect(await get({ host: 'www.example:443' })).toEqual({ subject: 'one.example', body: 'https' });
    expect(await get({ host: 'www.example' })).toEqual({ subject: 'one.example', body: 'https' });
    expect(origin.seen).toHaveLength(1);
    expect(origin.seen[0]?.headers.host).toBe('www.example');
  });

  it.each([
    ['X25519:P-256:X448:P-521:P-384', 'X25519'],
    ['P-256:P-384', 'prime256v1'],
    ['P-384', 'secp384r1'],
  ])('takes the first key of a client that offers %s', async (ecdhCurve, name) => {
    const socket = connectTls({
      host: '127.0.0.1',
      port: listener.port,
      rejectUnauthorized: false,
      ecdhCurve,
    });
    await once(socket, 'secureConnect');
    expect(socket.getEphemeralKeyInfo()).toMatchObject({ name });
    socket.destroy();
  });

  it("turns off Nagle's algorithm for HTTP/1.1", async () => {
    const accepted = Promise.withResolvers<{ socket: { server: object } }>();
    const onSocket = accepted.resolve as (message: unknown) => void;
    subscribe('net.server.socket', onSocket);
    await get().finally(() => unsubscribe('net.server.socket', onSocket));
    expect((await accepted.promise).socket.server).toHaveProperty('noDelay', true);
  });

  it('does not count a reset HTTP/2 connection as malformed input', async () => {
    const socket = connectTcp(listener.port, '127.0.0.1');
    const secure = connectTls({ socket, rejectUnauthorized: false, ALPNProtocols: ['h2'] });
    await once(
      secure.on('error', () => undefined),
      'data',
    );
    socket.resetAndDestroy();
    await get();
    expect(under.metrics.counts.get('edge_refused_total HTTP_MALFORMED')).toBeUndefined();
  });

  it('uses a renewed certificate without a restart', async () => {
    await renew(TWO);
    expect((await get()).subject).toBe('two.example');
  });

  it('selects the certificate by SNI', async () => {
    await renew({ ...ONE, others: [TWO] });
    expect((await get({ host: 'two.example' })).subject).toBe('two.example');
    expect((await get({ host: 'one.example' })).subject).toBe('one.example');
    expect((await get({ host: 'none.example' })).subject).toBe('one.example');
    await renew(TWO);
    expect((await get({ host: 'one.example' })).subject).toBe('two.example');
  });

  it('keeps serving after it rejects TLS 1.1 and plain text', async () => {
    await expect(get({}, 'TLSv1.1')).rejects.toThrow();
    expect(await rawExchange(listener.port, 'GET / HTTP/1.1\r\nhost: a\r\n\r\n', 200)).not.toContain(
      '200 OK',
    );
    expect((await get()).body).toBe('https');
  });
});

describe('TLS connection limits', () => {
  let limited: EdgeUnderTest;
  let port: number;
  const start = async (options: Partial<EdgeOptions>) => {
    limited = await startEdge({ origin: origin.url, options });
    port = (await listenOn(limited.edge, ONE)).port;
  };
  afterEach(() => limited.close());
  const closed = (socket: Socket) =>
    new Promise((resolve) => socket.on('error', ignore).on('close', resolve).resume());
  const ignore = () => undefined;

  it('closes a connection whose handshake does not complete', async () => {
    await start({ clientTimeoutMs: 500 });
    const slow = connectTcp(port, '127.0.0.1');
    slow.write(Buffer.from('160301020001', 'hex'));
    const byByte = setInterval(() => slow.write('\0'), 100);
    await Promise.all([closed(slow), closed(connectTcp(port, '127.0.0.1'))]);
    clearInterval(byByte);
  });

  it.each(['http/1.1', 'h2'])('replaces an idle %s connection, but not a busy one', async (protocol) => {
    await start({ maxConnections: 1 });
    const open = () =>
      connectTls({ host: '127.0.0.1', port, ALPNProtocols: [protocol], rejectUnauthorized: false });
    const answer = Promise.withResolvers<void>();
    origin.handler = async (_message, response) => {
      await answer.promise;
      response.writeHead(200, { 'cache-control': 'no-store' }).end('late');
    };
    const idle = open();
    const replaced = closed(idle);
    await once(idle, 'secureConnect');
    const dispatcher = new Agent({ allowH2: protocol === 'h2', connect: { rejectUnauthorized: false } });
    const busy = request(`https://127.0.0.1:${port}/a`, { dispatcher });
    await replaced;
    await expect.poll(() => origin.seen.length).toBe(1);
    await closed(open());
    answer.resolve();
    expect(await (await busy).body.text()).toBe('late');
    await dispatcher.close();
  });
});

describe('HTTP/2', () => {
  interface ClientResponse {
    readonly status: number;
    readonly fields: Record<string, unknown>;
    readonly body: Buffer;
  }
  function stream(
    session: ClientHttp2Session,
    headers: Record<string, string | string[]>,
    body?: string,
  ): Promise<ClientResponse> {
    return new Promise((resolve, reject) => {
      const sent = session.request(headers);
      const parts: Buffer[] = [];
      let fields: Record<string, unknown> = {};
      sent.on('response', (received) => {
        fields = received;
      });
      sent.on('data', (part: Buffer) => parts.push(part));
      sent.on('end', () =>
        resolve({ status: Number(fields[':status']), fields, body: Buffer.concat(parts) }),
      );
      sent.on('error', reject);
      sent.end(body);
    });
  }
  let session: ClientHttp2Session;
  const open = () =>
    connect(`https://127.0.0.1:${listener.port}`, { rejectUnauthorized: false }).on('error', () => undefined);
  const get2 = (path: string, headers: Record<string, string | string[]> = {}) =>
    stream(session, { ':path': path, ':authority': 'www.example', ...headers });
  beforeEach(() => {
    session = open();
  });
  afterEach(() => session.destroy());

  it('serves misses, hits, ranges and conditional requests on concurrent streams', async () => {
    const body = Buffer.alloc(400_000, 'content ');
    const all = Promise.withResolvers<void>();
    origin.handler = async (message, response) => {
      // The misses of all six URLs are in progress together.
      if (origin.seen.length === 6) all.resolve();
      await all.promise;
      const fields = {
        'cache-control': 'public, max-age=60',
        etag: '"a"',
        link: ['</a>', '</b>'],
        'x-url': message.url,
      };
      response.writeHead(200, { ...fields, 'content-length': body.length }).end(body);
    };
    const paths = Array.from({ length: 60 }, (_, n) => `/${n % 6}`);
    for (const [at, answer] of (await Promise.all(paths.map((path) => get2(path)))).entries()) {
      expect([answer.status, answer.body.equals(body)]).toEqual([200, true]);
      expect(answer.fields['x-url']).toBe(paths[at]);
      expect(answer.fields.link).toBe('</a>, </b>');
    }
    expect(origin.seen).toHaveLength(6);
    expect(origin.seen[0]?.headers).toMatchObject({ host: 'www.example', 'x-forwarded-proto': 'https' });
    const part = await get2('/1', { range: 'bytes=8-15' });
    expect([part.status, part.body.toString()]).toEqual([206, 'content ']);
    expect((await get2('/1', { 'if-none-match': '"a"' })).status).toBe(304);
    expect((await get2('/1', { ':method': 'HEAD' })).body).toHaveLength(0);
    expect(origin.seen).toHaveLength(6);
  });

  it('counts every memory hit and serves none after a purge', async () => {
    let version = 'a';
    origin.handler = (message, response) => {
      const fields = { 'cache-control': 'max-age=60', etag: `"${version}"`, 'x-two': ['1', '2'] };
      // Origins may repeat headers that Node's HTTP/2 server allows only once by default.
      const odd: Record<string, string[]> =
        message.url === '/odd'
          ? { 'last-modified': ['x', 'y'], age: ['0', '0'], te: ['gzip'], 'http2-settings': ['x'] }
          : {};
      response.writeHead(200, { ...fields, ...odd, 'content-length': 2_000 }).end(version.repeat(2_000));
    };
    for (const path of ['/plain', '/odd']) {
      version = 'a';
      const key16 = key16Of(`www.example${path}` as ResourceKey, under.site.secret);
      await get2(path);
      await expect.poll(() => under.index.get(key16).length).toBe(1);
      const before = under.observations.length;
      for (let time = 0; time < 5; time += 1) {
        const { status, body, fields } = await get2(path);
        expect([status, body.toString()]).toEqual([200, 'a'.repeat(2_000)]);
        expect(fields).toMatchObject({ 'x-two': '1, 2', etag: '"a"', 'content-length': '2000' });
        expect(fields['cache-status']).toMatch(/^"pop-1"; hit; ttl=/);
        const known = await get2(path, { 'if-none-match': '"a"' });
        expect([known.status, known.body.length, known.fields.etag]).toEqual([304, 0, '"a"']);
        expect((await get2(path, { 'if-none-match': '"b"' })).status).toBe(200);
      }
      await expect.poll(() => under.observations.length - before).toBe(15);
      for (const { hit } of under.observations.slice(before)) expect(hit).toBe('hit');
      version = 'b';
      under.index.purge(key16);
      for (let time = 0; time < 3; time += 1)
        expect((await get2(path, { 'if-none-match': '"a"' })).body.toString()).toBe('b'.repeat(2_000));
    }
  });

  it('sends repeated headers and trailers', async () => {
    origin.handler = (_message, response) => {
      response
        .setHeader('content-language', ['de', 'en'])
        .setHeader('set-cookie', ['a=1', 'b=2'])
        .writeHead(200);
      response.addTrailers([
        ['content-md5', 'a'],
        ['content-md5', 'b'],
      ]);
      response.end('ok');
    };
    const stream = session.request({ ':path': '/a' }).resume();
    const [[, , head], [, , trailers]] = await Promise.all([
      once(stream, 'response'),
      once(stream, 'trailers'),
    ]);
    expect(head.join()).toContain('content-language,de,content-language,en,set-cookie,a=1,set-cookie,b=2');
    expect(trailers).toEqual(['content-md5', 'a', 'content-md5', 'b']);
  });

  it('sends a header named like a member of Object.prototype unchanged on a memory hit', async () => {
    origin.handler = (_message, response) =>
      void response.writeHead(200, ['cache-control', 'max-age=60', 'constructor', 'c']).end('ok');
    await get2('/a');
    await expect.poll(() => under.index.replicas.size).toBe(1);
    const { fields } = await get2('/a');
    expect(fields['cache-status']).toContain('hit');
    expect(fields.constructor).toBe('c');
  });

  it('applies backpressure while the client is not reading a stream', async () => {
    origin.handler = (_message, response) =>
      void response.writeHead(200, { 'cache-control': 'no-store' }).end(Buffer.alloc(2_000_000));
    const stalled = session.request({ ':path': '/a', ':authority': 'www.example' });
    await once(stalled, 'response');
    // Without backpressure, the edge would buffer the complete body and report it before two later ones.
    for (const _ of [1, 2]) await (await request(`${under.url}/b`)).body.bytes();
    await expect.poll(() => under.observations.length).toBeGreaterThanOrEqual(2);
    expect(under.observations).toHaveLength(2);
    await once(stalled.resume(), 'end');
    await expect.poll(() => under.observations[2]?.bytes).toBe(2_000_000);
  });

  it('joins split cookies, forwards bodies and rejects invalid requests', async () => {
    origin.handler = (message, response, seen) =>
      void response
        .writeHead(200, { 'cache-control': 'no-store' })
        .end(`${message.headers.cookie} ${seen.body}`);
    const posted = await stream(
      session,
      { ':path': '/a', ':authority': 'www.example', ':method': 'POST', cookie: ['a=1', 'b=2'] },
      'some body',
    );
    expect(posted.body.toString()).toBe('a=1; b=2 some body');
    expect((await get2('/a', { host: 'other.example' })).status).toBe(400);
    expect((await get2('/../a')).status).toBe(400);
    expect((await get2('/a', { ':method': 'PURGE' })).status).toBe(405);
    expect((await get2('/a')).status).toBe(200);
  });

  it('survives a cancelled stream and aborts a stream when the origin disconnects', async () => {
    const unfinished: ServerResponse[] = [];
    origin.handler = (_message, response) => {
      response.writeHead(200, { 'cache-control': 'max-age=60', 'content-length': 3_000_000 });
      response.write(Buffer.alloc(100_000));
      unfinished.push(response);
    };
    const leaving = session.request({ ':path': '/a', ':authority': 'www.example' });
    leaving.on('error', () => undefined);
    leaving.once('data', () => leaving.close(8));
    await new Promise((resolve) => leaving.once('close', resolve));
    const cut = session.request({ ':path': '/b', ':authority': 'www.example' });
    cut.on('error', () => undefined);
    cut.once('data', () => {
      for (const response of unfinished) response.destroy();
    });
    await new Promise((resolve) => cut.once('close', resolve));
    expect(cut.rstCode).toBeGreaterThan(0);
    expect(under.blobs.usage().contents).toBe(0);
    origin.handler = (_message, response) =>
      void response.writeHead(200, { 'cache-control': 'max-age=60' }).end('ok');
    expect((await get2('/c')).body.toString()).toBe('ok');
  });

  it('keeps the session open after it rejects oversized headers', async () => {
    expect((await get2('/a', { 'x-a': 'a'.repeat(40_000) })).status).toBe(431);
    expect(origin.seen).toHaveLength(0);
    expect((await get2('/a')).status).toBe(200);
  });
});
