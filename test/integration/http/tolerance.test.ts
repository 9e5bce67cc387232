import { once } from 'node:events';
import { createSecureServer } from 'node:http2';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { type EdgeSetting, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { freePort } from '../../support/ports.ts';
import { hasLoopbackNetwork } from '../../support/system.ts';
import { ONE } from './certificates.ts';
import { rawExchange } from './origin.ts';

const crlf = (text: string) => text.replaceAll('\n', '\r\n');
const ok = (fields = 'Cache-Control: max-age=600', body = 'ok') =>
  crlf(`HTTP/1.1 200 OK\n${fields}\nContent-Length: ${body.length}\n\n`) + body;

/** Starts an edge whose origin sends exactly the given responses, the last one repeatedly. After a 101, it echoes. */
async function start(responses: string[], setting: Partial<EdgeSetting> = {}) {
  const seen: string[] = [];
  const sockets: Socket[] = [];
  const origin = createServer((socket) => {
    sockets.push(socket.on('error', () => undefined));
    socket.on('data', (data) => {
      const response = responses[seen.length] ?? responses.at(-1)!;
      seen.push(String(data));
      socket.write(response, 'latin1');
      if (response.startsWith('HTTP/1.1 101')) socket.removeAllListeners('data').pipe(socket);
    });
  });
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  const under = await startEdge({
    origin: `http://127.0.0.1:${(origin.address() as AddressInfo).port}`,
    ...setting,
  });
  onTestFinished(async () => {
    await under.close();
    origin.close();
  });
  const ask = (request: string) => rawExchange(under.port, crlf(request), 20_000);
  const get = (target = '/', fields = '') =>
    ask(`GET ${target} HTTP/1.1\nHost: a\n${fields}Connection: close\n\n`);
  const stored = (target = '/') => expect.poll(() => get(target)).toContain('; hit; ttl');
  const overTls = async () => {
    const { port } = await listenOn(under.edge, ONE);
    return connectTls({ port, host: '127.0.0.1', rejectUnauthorized: false, ALPNProtocols: ['http/1.1'] });
  };
  return { ...under, seen, sockets, ask, get, stored, overTls };
}

/** Sends a request, and returns a function that shows everything received so far. */
function send(socket: Socket, request: string): () => string {
  let received = '';
  socket
    .on('error', () => undefined)
    .on('data', (data) => {
      received += data.toString('latin1');
    });
  socket.write(crlf(request), 'latin1');
  onTestFinished(() => void socket.destroy());
  return () => received;
}

describe('Requests that other caches serve', () => {
  it('passes a stray percent sign in the query as it stands, and caches the response', async () => {
    const { stored, seen } = await start([ok()]);
    await stored('/echo?d=50%&q=%zz');
    expect(seen).toEqual([expect.stringContaining('GET /echo?d=50%&q=%zz ')]);
  });

  it('treats raw UTF-8 in the target as its percent-encoded form', async () => {
    const { stored, get, port, overTls } = await start([ok()]);
    await stored('/caf%C3%A9?%C3%A0');
    const target = '/caf\xc3\xa9?\xc3\xa0';
    const request = `GET ${target} HTTP/1.1\nHost: a\n\n`;
    expect(await get(target)).toContain('; hit');
    await expect.poll(send(connect(port, '127.0.0.1'), request)).toContain('; hit');
    await expect.poll(send(await overTls(), request)).toContain('200 OK');
    const inNodesParser = async (text: string) => {
      const socket = await overTls();
      await expect.poll(send(socket, 'OPTIONS * HTTP/1.1\nHost: a\n\n')).toContain('200 OK');
      return send(socket, text);
    };
    await expect.poll(await inNodesParser(request)).toContain('location: /caf%C3%A9?%C3%A0\r\n');
    await expect.poll(await inNodesParser(request.replace('/', '//evil/'))).toContain(' 400 ');
  });

  it('explains a refusal by the parser with problem details', async () => {
    expect(await (await start([])).get('/\x01')).toContain('"code":"HTTP_MALFORMED"');
  });

  it('sends no interim response to HTTP/1.0', async () => {
    const { ask } = await start([
      crlf('HTTP/1.1 102 P\n\nHTTP/1.1 103 E\nLink: </a>; rel=preload\n\n') + ok(),
    ]);
    expect(await ask('GET / HTTP/1.0\nHost: a\n\n')).toMatch(/^HTTP\/1.1 200/);
  });

  it('ignores Range if the content is empty', async () => {
    const { get } = await start([ok(undefined, '')]);
    for (const range of ['0-1048575', '-1', '0-', '0-0,5-'])
      expect(await get('/', `Range: bytes=${range}\n`)).toMatch(/^HTTP\/1.1 200/);
  });

  it('serves HTTP/1.0 without Host from the catch-all site', async () => {
    const { ask } = await start([ok(undefined, '')]);
    for (const line of ['GET /', 'HEAD /', 'OPTIONS /', 'OPTIONS *'])
      expect(await ask(`${line} HTTP/1.0\n\n`)).toMatch(/^HTTP\/1.1 200/);
  });
});

describe('Responses of origins', () => {
  it.each([
    ['a blank before a colon', ok('Cache-Control : max-age=600')],
    ['LF as line end', ok().replaceAll('\r', '')],
    ['a folded line', ok('Cache-Control: public,\n max-age=600')],
    ['an unrequested 100', crlf('HTTP/1.1 100 Continue\n\n') + ok()],
  ])('are stored in spite of %s', async (_what, response) => {
    const { stored, seen } = await start([response]);
    for (const target of ['/1', '/2']) await stored(target);
    expect(seen).toHaveLength(2);
  });

  it('are refused if their lengths conflict', async () => {
    expect(await (await start([ok('Content-Length : 1')])).get()).toContain('ORIGIN_PROTOCOL');
  });

  it('do not share a cookie because of max-age alone', async () => {
    const { get } = await start([1, 2].map((id) => ok(`Cache-Control: max-age=600\nSet-Cookie: sid=${id}`)));
    expect(await get()).toContain('detail=set-cookie');
    expect(await get()).toContain('sid=2');
  });

  it('are not stored if their surrogate keys do not fit', async () => {
    const { get } = await start([ok(`Cache-Control: max-age=600\nSurrogate-Key: ${'k'.repeat(17_000)}`)]);
    expect(await get()).toContain('detail=size');
  });

  it.each([
    ['ETag: W/"orig"', 'old'],
    ['ETag: "changed"', 'new'],
    ['Last-Modified: Sun, 17 May 2015 10:05:03 GMT', 'new'],
    ['Set-Cookie: sid=1', 'old'],
    ['Cache-Control: private', 'old'],
    ['Surrogate-Key: added', 'new'],
  ])('with status 304 and %s lead to the %s body', async (field, body) => {
    const first = ok('Cache-Control: max-age=600\nETag: "orig"', 'old');
    const { get, stored, demand } = await start([
      first,
      crlf(`HTTP/1.1 304 N\n${field}\n\n`),
      ok(undefined, 'new'),
    ]);
    await stored();
    demand.push(700_000);
    expect((await get()).slice(-3)).toBe(body);
  });
});

describe('An origin that offers HTTP/2', () => {
  it('has its responses stored without Content-Length', async () => {
    const origin = createSecureServer(
      { cert: ONE.certificate, key: ONE.key, allowHTTP1: true },
      (_request, response) => {
        response.writeHead(200, { 'cache-control': 'max-age=600' }).end('ok');
      },
    );
    await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
    vi.stubEnv('NODE_TLS_REJECT_UNAUTHORIZED', '0');
    onTestFinished(() => {
      vi.unstubAllEnvs();
      origin.close();
    });
    const { get } = await start([], {
      origin: `https://localhost:${(origin.address() as AddressInfo).port}`,
    });
    expect(await get()).toContain('; stored');
  });
});

describe('Upgrades', () => {
  const HANDSHAKE =
    'GET / HTTP/1.1\nHost: a\nConnection: keep-alive, Upgrade\nUpgrade: WebSocket\nSec-WebSocket-Key: k\n\n';
  const ACCEPTED = crlf(
    'HTTP/1.1 101 S\nConnection: upgrade\nUpgrade: websocket\nSec-WebSocket-Accept: v\n\nhello ',
  );

  it.each(['TCP', 'TLS'])(
    'copies bytes both ways over %s until one side closes, also for a cached URL',
    async (transport) => {
      const { port, overTls, stored, seen, sockets } = await start([ok(), ACCEPTED]);
      await stored();
      const client = transport === 'TLS' ? await overTls() : connect(port, '127.0.0.1');
      const received = send(client, `${HANDSHAKE}early`);
      await expect.poll(received).toMatch(/^HTTP\/1.1 101 .*accept: v.*\r\n\r\nhello early$/s);
      expect(seen[1]).toMatch(/sec-websocket-key: k.*upgrade: WebSocket/s);
      const frames = '\x00\xff\r\n'.repeat(500_000);
      client.write(frames, 'latin1');
      await expect.poll(() => received().endsWith(`early${frames}`)).toBe(true);
      client.destroy();
      await expect.poll(() => sockets[1]!.destroyed).toBe(true);
    },
  );

  it('passes a refusal on, and forwards nothing after it', async () => {
    const { ask, seen } = await start([ok(undefined, 'sign in').replace('200', '401')]);
    expect(await ask(`${HANDSHAKE}GET /smuggled HTTP/1.1\n\n`)).toMatch(/^HTTP\/1.1 401 .*sign in$/s);
    expect(seen.join()).not.toContain('smuggled');
  });

  it('tunnels other protocols, and counts their bytes', async () => {
    const { port, seen, metrics } = await start([ACCEPTED.replace('websocket', 'SPDY/3.1')]);
    const handshake = HANDSHAKE.replace('GET', 'POST').replace('WebSocket', 'h2c, SPDY/3.1');
    await expect
      .poll(send(connect(port, '127.0.0.1'), `${handshake}early`))
      .toMatch(/upgrade: SPDY.*hello early$/s);
    expect(seen[0]).toMatch(/^POST .*upgrade: SPDY\/3.1\r\n/s);
    expect(metrics.counts.get('http_stream_bytes_total tunnels in')).toBe(5);
    expect(metrics.counts.get('http_stream_bytes_total tunnels out')).toBe(11);
  });

  it('refuses a switch to a protocol that was not offered', async () => {
    const { ask } = await start([ACCEPTED.replace('websocket', 'h2c')]);
    expect(await ask(HANDSHAKE.replace('WebSocket', 'h2c, WebSocket'))).toMatch(/^HTTP\/1.1 502 /);
  });

  it('serves an upgrade to h2c as an ordinary request', async () => {
    const { port, overTls, seen } = await start([ok()]);
    for (const client of [connect(port, '127.0.0.1'), await overTls()])
      await expect.poll(send(client, HANDSHAKE.replace('WebSocket', 'h2c'))).toContain('; stored');
    expect(seen.join()).not.toMatch(/upgrade/i);
  });

  it.runIf(hasLoopbackNetwork())('lets tunnels use all connections', async () => {
    const { port } = await start([ACCEPTED], { options: { maxConnections: 2 } });
    const from = (localAddress: string) =>
      send(connect({ port, host: '127.0.0.1', localAddress }), HANDSHAKE);
    await expect.poll(from('127.0.1.1')).toContain('hello');
    await expect.poll(from('127.0.2.1')).toContain('hello');
  });

  it('closes an idle tunnel', async () => {
    const { port, sockets } = await start([ACCEPTED], { options: { clientTimeoutMs: 2000 } });
    await expect.poll(send(connect(port, '127.0.0.1'), HANDSHAKE)).toContain('hello');
    await expect.poll(() => sockets[0]!.destroyed).toBe(true);
  });
});
