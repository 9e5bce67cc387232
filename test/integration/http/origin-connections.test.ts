import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { get as httpGet } from 'node:http';
import { connect as connectH2, createServer as createH2cServer, createSecureServer } from 'node:http2';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough, Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { loadConfig } from '../../../node/config/config.ts';
import { connectionLimits } from '../../../node/daemon/origins.ts';
import { edgeOptions } from '../../../node/http/cache/context.ts';
import { createOrigin } from '../../../node/http/origins/client.ts';
import type { OriginOptions } from '../../../node/http/origins/options.ts';
import type { OriginRequest } from '../../../node/http/origins/origin.ts';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { realClock, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { elapse } from '../../support/real-time.ts';
import { selfSigned } from '../../support/self-signed.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { hasLoopbackNetwork } from '../../support/system.ts';
import { ONE } from './certificates.ts';
import { startOrigin } from './origin.ts';

/** The records of `origin.test`, and how long the handshake with an address takes. Loopback has no distance. */
const network = vi.hoisted(() => ({
  addresses: [] as string[],
  delays: new Map<string, number>(),
  dials: [] as number[],
  lookups: 0,
}));
vi.mock('node:dns/promises', async (original) => {
  const dns = await original<typeof import('node:dns/promises')>();
  const records = () => {
    network.lookups += 1;
    return network.addresses.map((address) => ({ address, family: address.includes(':') ? 6 : 4 }));
  };
  return {
    ...dns,
    lookup: async (host: string) => (host === 'origin.test' ? records() : dns.lookup(host, { all: true })),
  };
});
vi.mock('node:net', async (original) => {
  const net = await original<typeof import('node:net')>();
  const connect = (options: { host: string; port: number }) => {
    const socket = new net.Socket();
    network.dials.push(network.delays.get(options.host) ?? 0);
    const timer = setTimeout(
      () => socket.destroyed || socket.connect(options),
      network.delays.get(options.host) ?? 0,
    );
    timer.unref();
    return socket;
  };
  return { ...net, connect };
});

const closers: (() => unknown)[] = [];
afterEach(async () => {
  network.delays.clear();
  network.dials.length = 0;
  for (const close of closers.splice(0).reverse()) await close();
});

async function listen(server: Server, host = '127.0.0.1', port = 0): Promise<number> {
  server.on('connection', (socket: Socket) => closers.push(() => socket.destroy()));
  closers.push(() => void server.close());
  await once(server.listen(port, host), 'listening');
  return (server.address() as AddressInfo).port;
}

/** Returns a function that requests the origin, and resolves to the body or the error code. */
function clientOf(origin: string, options: Partial<OriginOptions> = {}) {
  const client = createOrigin(options, { clock: realClock, log: silentLog, metrics: new CountingMetrics() });
  closers.push(() => client.close());
  return async (more: Partial<OriginRequest> = {}): Promise<string> => {
    try {
      const site = { id: 'test', origin } as Site;
      const response = await client.fetch({
        site,
        method: 'GET',
        path: '/',
        host: 'a.test',
        headers: [],
        ...more,
      });
      return await text(response.body);
    } catch (error) {
      return (error as { code: string }).code;
    }
  };
}

const ok = (body: string) => `HTTP/1.1 200 OK\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
/** A server that gets the number of each request within its connection. */
const rawServer = (answer: (socket: Socket, nth: number) => unknown) =>
  createServer((socket) => {
    let requests = 0;
    socket.on('error', () => undefined).on('data', () => answer(socket, ++requests));
  });

const KINDS = [
  ['a request', {}],
  ['an upgrade', { upgrade: ['websocket'] }],
  ['a gRPC call', { method: 'POST', isGrpc: true }],
] as const;
const serverFor = (kind: object, body: string) =>
  'isGrpc' in kind
    ? createH2cServer((_request, response) => response.end(body))
    : rawServer((socket) => socket.write(ok(body)));

describe('A connection to the origin', () => {
  /** Returns the number of each of two requests within its connection. */
  async function twice(response: string, first: Partial<OriginRequest> = {}) {
    const seen: number[] = [];
    const server = rawServer((socket, nth) => socket.write(seen.push(nth) === 1 ? response : ok('own')));
    const request = clientOf(`http://127.0.0.1:${await listen(server)}`);
    await request(first);
    expect(await request()).toBe('own');
    return seen;
  }
  const withField = (field: string) => ok('a').replace('\r\n', `\r\n${field}\r\n`);

  it('reports a time to the first byte without its handshake', async () => {
    const origin = `http://127.0.0.1:${await listen(rawServer((socket) => socket.write(ok('a'))))}`;
    const client = createOrigin({}, { clock: realClock, log: silentLog, metrics: new CountingMetrics() });
    closers.push(() => client.close());
    network.delays.set('127.0.0.1', 200);
    const request = {
      site: { id: 'test', origin } as Site,
      method: 'GET',
      path: '/',
      host: 'a.test',
      headers: [],
    };
    const { requestedAt, receivedAt, firstByteMs } = await client.fetch(request);
    expect(firstByteMs).toBeLessThan(receivedAt - requestedAt - 100);
  });

  it('serves the next request', async () => {
    expect(await twice(withField('Keep-Alive: timeout=60'))).toEqual([1, 2]);
  });

  it.each([
    ['a second response', ok('a') + ok('for another client'), {}],
    ['a 304 with a body', ok('a').replace('200', '304'), {}],
    ['a 204 that announces chunks', 'HTTP/1.1 204 No Content\r\nTransfer-Encoding: chunked\r\n\r\n', {}],
    ['a 304 that announces a body', ok('a').replace('200', '304').slice(0, -1), {}],
    ['Connection: close', withField('Connection: close'), {}],
    ['a short Keep-Alive', withField('Keep-Alive: timeout=1'), {}],
    ['HEAD', ok(''), { method: 'HEAD' }],
    ['a response before the end of the upload', ok('a'), { method: 'PUT', body: new PassThrough() }],
  ])('is not used again after %s', async (_what, response, first) => {
    expect(await twice(response, first)).toEqual([1, 1]);
  });

  it('does not blame the origin for a request that a shutdown ends', async () => {
    const client = createOrigin({}, { clock: realClock, log: silentLog, metrics: new CountingMetrics() });
    const port = await listen(rawServer(() => client.close()));
    const site = { id: 'test', origin: `http://127.0.0.1:${port}` } as Site;
    const sent = client.fetch({ site, method: 'GET', path: '/', host: 'a.test', headers: [] });
    await expect(sent).rejects.toMatchObject({ code: 'CANCELLED' });
  });

  it.each(['3', '5'])('does not carry four bytes as a body of length %s', async (length) => {
    let received = '';
    const closed = Promise.withResolvers();
    const server = createServer((socket) => {
      socket.on('data', (bytes) => (received += bytes)).on('close', closed.resolve);
    });
    const request = clientOf(`http://127.0.0.1:${await listen(server)}`);
    const body = Readable.from([Buffer.from('body')]);
    expect(await request({ method: 'PUT', headers: [['content-length', length]], body })).toBe(
      'HTTP_MALFORMED',
    );
    await closed.promise;
    expect(received.split('\r\n\r\n')[1]?.length ?? 0).toBeLessThan(Number(length));
  });
});

describe('An origin that closes used connections', () => {
  async function begin(close: (socket: Socket) => unknown) {
    const seen: number[] = [];
    const port = await listen(
      rawServer((socket, nth) => {
        seen.push(nth);
        return nth === 1 ? socket.write(ok('ok')) : close(socket);
      }),
    );
    return { seen, request: clientOf(`http://127.0.0.1:${port}`) };
  }

  it.each(['resetAndDestroy', 'end'] as const)('gets a safe request again after %s', async (close) => {
    const { seen, request } = await begin((socket) => socket[close]());
    await Promise.all([request(), request(), request()]);
    expect(await Promise.all([request(), request({ method: 'OPTIONS' })])).toEqual(['ok', 'ok']);
    expect(seen.toSorted()).toEqual([1, 1, 1, 1, 1, 2, 2]);
  });

  const timeout = (option: string) =>
    `HTTP/1.1 408 Timeout\r\nConnection: ${option}\r\nContent-Length: 3\r\n\r\n408`;
  it.each([timeout('close'), '0\r\n\r\n', '\r\n', 'the rest of a body'])(
    'gets a safe request again after %j',
    async (late) => {
      const { seen, request } = await begin((socket) => socket.end(late));
      expect([await request(), await request(), seen]).toEqual(['ok', 'ok', [1, 2, 1]]);
    },
  );

  it.each([
    ['POST', 'close'],
    ['GET', 'keep-alive'],
  ])('has its 408 for %s with Connection: %s passed on', async (method, option) => {
    const { seen, request } = await begin((socket) => socket.write(timeout(option)));
    expect([await request(), await request({ method })]).toEqual(['ok', '408']);
    expect(seen).toHaveLength(2);
  });

  it.each(['HTTP/1.1 200 OK\r\n', 'HTTP/1.1 103 Early Hints\r\n\r\n'])(
    'gets none again after %j',
    async (start) => {
      const { seen, request } = await begin((socket) => socket.end(start));
      expect([await request(), await request(), seen]).toEqual(['ok', 'ORIGIN_UNREACHABLE', [1, 2]]);
    },
  );

  it('gets no POST twice, and the next ones on new connections', async () => {
    const { seen, request } = await begin((socket) => socket.resetAndDestroy());
    const results = [];
    for (let sent = 0; sent < 4; sent++) results.push(await request({ method: 'POST' }));
    expect(results).toEqual(['ok', 'ORIGIN_UNREACHABLE', 'ok', 'ok']);
    expect(seen).toEqual([1, 2, 1, 1]);
  });
});

describe('An origin that resets a connection', () => {
  it.each([0, 20])('has cut a body without a length, %i ms after its last bytes', async (ms) => {
    const server = rawServer((socket) => {
      socket.write('HTTP/1.1 200 OK\r\n\r\nhalf');
      return ms === 0
        ? socket.resetAndDestroy()
        : void elapse(ms, 'slowness').then(() => socket.resetAndDestroy());
    });
    expect(await clientOf(`http://127.0.0.1:${await listen(server)}`)()).toBe('ECONNRESET');
  });

  it.each(['Content-Length: 9\r\n', ''])(
    'has refused an upload with a response that has %j',
    async (length) => {
      const body = new PassThrough();
      const server = rawServer((socket) => {
        socket.write(`HTTP/1.1 413 Too Large\r\n${length}\r\ntoo large`);
        socket.resetAndDestroy();
        // This write fails before the response is read.
        body.write('more');
      });
      const request = clientOf(`http://127.0.0.1:${await listen(server)}`);
      expect(await request({ method: 'PUT', body })).toBe('too large');
    },
  );
});

describe('The first of two addresses', () => {
  it.runIf(hasLoopbackNetwork()).each([
    ['fails', (socket: Socket) => socket.end('no TLS here')],
    ['hangs', () => undefined],
  ])('loses if it %s in the TLS handshake', async (_what, answer) => {
    const { certificate: cert, key } = ONE;
    const secure = createSecureServer({ cert, key, allowHTTP1: true }, (_request, response) =>
      response.end('ok'),
    );
    const port = await listen(secure);
    await listen(rawServer(answer), '127.0.0.2', port);
    network.addresses = ['127.0.0.2', '127.0.0.1'];
    const settings = { originTls: { ca: String(cert), name: 'one.example' } };
    expect(await clientOf(`https://origin.test:${port}`)({ method: 'POST', settings })).toBe('ok');
  });

  it.runIf(hasLoopbackNetwork())('comes last after it has closed a connection without a byte', async () => {
    const port = await listen(serverFor({}, 'ok'));
    await listen(
      rawServer((socket) => socket.end()),
      '127.0.0.2',
      port,
    );
    network.addresses = ['127.0.0.2', '127.0.0.1'];
    const request = clientOf(`http://origin.test:${port}`);
    expect([await request(), await request()]).toEqual(['ORIGIN_UNREACHABLE', 'ok']);
  });
});

describe.each(KINDS)('The address of the origin for %s', (_, kind) => {
  it.each([
    ['refuses', 0],
    ['is silent', 60_000],
  ])('may be distant, while another one %s', async (_, delayMs) => {
    const port = await listen(serverFor(kind, 'ok'));
    network.addresses = ['127.0.0.1', '::1'];
    network.delays.set('127.0.0.1', 350).set('::1', delayMs);
    expect(await clientOf(`http://origin.test:${port}`)(kind)).toBe('ok');
  });

  it('may be silent until the connect timeout', async () => {
    network.delays.set('127.0.0.1', 60_000);
    const port = await listen(serverFor(kind, 'ok'));
    expect(await clientOf(`http://127.0.0.1:${port}`, { connectTimeoutMs: 20 })(kind)).toBe('ORIGIN_TIMEOUT');
  });

  it.runIf(hasLoopbackNetwork())('may change while requests keep the connections busy', async () => {
    const port = await listen(serverFor(kind, 'old'));
    await listen(serverFor(kind, 'new'), '127.0.0.2', port);
    network.addresses = ['127.0.0.1'];
    const request = clientOf(`http://origin.test:${port}`, { maxAgeMs: 100 });
    expect(await request(kind)).toBe('old');
    network.addresses = ['127.0.0.2'];
    await expect.poll(() => request(kind), { interval: 5, timeout: 10_000 }).toBe('new');
  });

  it.runIf(kind === KINDS[0][1] && hasLoopbackNetwork())(
    'keeps its connection until DNS names another address',
    async () => {
      let connections = 0;
      const port = await listen(serverFor(kind, 'old').on('connection', () => connections++));
      await listen(serverFor(kind, 'new'), '127.0.0.2', port);
      network.addresses = ['127.0.0.1'];
      const request = clientOf(`http://origin.test:${port}`);
      const now = performance.now.bind(performance);
      let skippedMs = 0;
      onTestFinished(vi.spyOn(performance, 'now').mockImplementation(() => now() + skippedMs).mockRestore);
      const later = () => {
        skippedMs += 1_000;
        return request(kind);
      };
      while (skippedMs < 150_000) await later();
      expect(connections).toBe(1);
      network.addresses = ['127.0.0.2', '127.0.0.1'];
      while (skippedMs < 185_000) await later();
      expect(await later()).toBe('new');
    },
  );

  it.each(['127.0.0.1', '[::1]', 'localhost'])(
    'may be %s with TLS, if its certificate is trusted',
    async (host) => {
      const directory = mkdtempSync(join(tmpdir(), 'presage-origin-'));
      const paths = selfSigned(directory);
      const [cert, key] = [readFileSync(paths.certificate, 'utf8'), readFileSync(paths.key)];
      rmSync(directory, { recursive: true });
      const server = createSecureServer({ cert, key, allowHTTP1: true }, (_request, response) =>
        response.end('ok'),
      );
      server.on('upgrade', (_request, socket) => socket.end(ok('ok')));
      const port = await listen(server, host === '[::1]' ? '::1' : '127.0.0.1');
      const request = clientOf(`https://${host}:${port}`);
      expect(await request(kind)).toBe('ORIGIN_TLS');
      const usual = getCACertificates();
      closers.push(() => setDefaultCACertificates(usual));
      setDefaultCACertificates([cert]);
      expect(await request(kind)).toBe('ok');
      network.addresses = [host === '[::1]' ? '::1' : '127.0.0.1'];
      expect(await clientOf(`https://origin.test:${port}`)(kind)).toBe('ORIGIN_TLS');
    },
  );
});

describe('A crowd of new connections', () => {
  async function crowd(size: number) {
    const sockets = new Set<Socket>();
    const server = rawServer((socket) => {
      sockets.add(socket.once('close', () => sockets.delete(socket)));
      if (sockets.size === size) for (const one of sockets) one.write(ok('ok'));
    });
    [network.addresses, network.lookups] = [['127.0.0.1'], 0];
    const request = clientOf(`http://origin.test:${await listen(server)}`, { keepAliveMs: 3_600_000 });
    await Promise.all(Array.from({ length: size }, () => request()));
    return sockets;
  }

  it('shares one lookup', async () => {
    await crowd(10);
    expect(network.lookups).toBe(1);
  });

  it('leaves at most 256 idle ones behind', async () => {
    const sockets = await crowd(300);
    await expect.poll(() => sockets.size).toBe(256);
  });
});

describe('An origin with few workers', () => {
  it('serves requests whose handshakes it drops on the connection that it has accepted', async () => {
    const port = await listen(
      rawServer((socket) => void elapse(300, 'slowness').then(() => socket.write(ok('ok')))),
    );
    const request = clientOf(`http://127.0.0.1:${port}`, { connectTimeoutMs: 3_600_000 });
    await request();
    network.delays.set('127.0.0.1', 3_600_000);
    expect(new Set(await Promise.all(Array.from({ length: 6 }, () => request())))).toEqual(new Set(['ok']));
  });

  it('is dialed again while it answers on other connections', async () => {
    let busy: Socket | undefined;
    const server = rawServer((socket) => {
      if (busy) return socket.write(ok('ok'));
      busy = socket;
      return socket.write('HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n');
    });
    const request = clientOf(`http://127.0.0.1:${await listen(server)}`, { connectTimeoutMs: 2_000 });
    void request();
    await expect.poll(() => busy).toBeDefined();
    network.delays.set('127.0.0.1', 3_600_000);
    const waiting = request();
    await expect.poll(() => network.dials.at(-1)).toBe(3_600_000);
    network.delays.clear();
    busy?.write('x');
    expect(await waiting).toBe('ok');
  });

  it('gets its worker back from an idle connection while another one waits in its backlog', async () => {
    let worker: Promise<unknown> = Promise.resolve();
    const server = createServer((socket) => {
      worker = worker.then(() =>
        once(
          socket.on('data', () => socket.write(ok('ok'))),
          'close',
        ),
      );
    });
    const request = clientOf(`http://127.0.0.1:${await listen(server)}`, { keepAliveMs: 3_600_000 });
    expect(await Promise.all([request(), request()])).toEqual(['ok', 'ok']);
  });
});

describe('The limit of connections to an origin', () => {
  it.each([
    [{}, 1_048_576, { connections: 4_096, files: 524_288 }, 256],
    [{}, 1_024, { connections: 256, files: 512 }, 256],
    [{ 'http-origin-connections': '1000' }, 1_024, { connections: 1_000, boundConnections: 500 }, 1_000],
  ])('follows the flags %o and %i open files', (flags, files, limits, assumed) => {
    const config = loadConfig({ flags });
    expect(connectionLimits(config.http, files)).toEqual(limits);
    expect(edgeOptions(config, 'pop').originConnections).toBe(assumed);
  });
});

describe('Timeouts towards the origin', () => {
  it('let a request wait longer if a client depends on it', async () => {
    const port = await listen(
      rawServer((socket) => void elapse(1_600, 'slowness').then(() => socket.write(ok('ok')))),
    );
    const request = clientOf(`http://127.0.0.1:${port}`, { responseTimeoutMs: 1 });
    const results = [request(), request({ upgrade: ['websocket'] }), request({ isDispensable: true })];
    expect(await Promise.all(results)).toEqual(['ok', 'ok', 'ORIGIN_TIMEOUT']);
  });

  it('follow http.originTimeout if only that is set', () => {
    const timeout = (flags: Record<string, string>) => loadConfig({ flags }).http.passTimeout;
    expect(timeout({})).toBe(60_000);
    expect(timeout({ 'http-origin-timeout': '15s' })).toBe(15_000);
    expect(timeout({ 'http-origin-timeout': '15s', 'http-pass-timeout': '2m' })).toBe(120_000);
  });

  it('may exceed the idle timeout of clients', async () => {
    const origin = await startOrigin(
      (_request, response) => void elapse(4_500, 'slowness').then(() => response.end('ok')),
    );
    // It also limits the TLS handshake, which is slow on a busy machine.
    const under = await startEdge({ origin: origin.url, options: { clientTimeoutMs: 2_000 } });
    closers.push(origin.close, under.close);
    const session = connectH2(`https://127.0.0.1:${(await listenOn(under.edge, ONE)).port}`, {
      rejectUnauthorized: false,
    });
    closers.push(() => session.destroy());
    const overHttp1 = async (path: string, options: object) =>
      text((await once(httpGet(under.url + path, options), 'response'))[0]);
    const bodies = await Promise.all([
      overHttp1('/1', {}),
      overHttp1('/2', { method: 'POST' }),
      overHttp1('/3', { headers: { connection: 'upgrade', upgrade: 'websocket' } }),
      text(session.request({ ':path': '/4' })),
    ]);
    expect(bodies).toEqual(['ok', 'ok', 'ok', 'ok']);
  });
});

it('The timeout of a long body counts only while its reader waits', async () => {
  const sent = 3 << 20;
  const origin = createServer((socket) => {
    socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${sent + 1}\r\n\r\n${'x'.repeat(sent)}`);
  });
  const site = { id: 'test', origin: `http://127.0.0.1:${await listen(origin)}` } as Site;
  const deps = { clock: realClock, log: silentLog, metrics: new CountingMetrics() };
  const client = createOrigin({ bodyTimeoutMs: 400 }, deps);
  closers.push(() => client.close());
  const request = { site, method: 'GET', path: '/', host: 'a.test', headers: [], fills: 'resource' } as const;
  const { body } = await client.fetch(request);
  let [received, hasPaused] = [0, false];
  const read = async () => {
    for await (const piece of body) {
      received += piece.length;
      if (hasPaused || received < 1 << 20) continue;
      hasPaused = true;
      await elapse(900, 'slowness');
    }
  };
  await expect(read()).rejects.toMatchObject({ code: 'ORIGIN_TIMEOUT' });
  expect(received).toBe(sent);
});
