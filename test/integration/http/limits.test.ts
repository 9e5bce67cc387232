import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type OutgoingHttpHeaders, request, type ServerResponse } from 'node:http';
import { connect as connectH2 } from 'node:http2';
import { type AddressInfo, connect, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { text } from 'node:stream/consumers';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { StreamingBody } from '../../../node/http/fills/streaming-body.ts';
import { Waiters } from '../../../node/http/fills/waiters.ts';
import { PulledBody } from '../../../node/http/origins/http1/pulled-body.ts';
import { MemoryMonitor } from '../../../node/platform/memory.ts';
import { OpenFiles } from '../../../node/platform/open-files.ts';
import { key16Of, type RegionId, type ResourceKey } from '../../../protocol/core/ids.ts';
import { type EdgeSetting, type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { processOf, SetMemory } from '../../support/memory.ts';
import { elapse } from '../../support/real-time.ts';
import { CountingMetrics, StepClock } from '../../support/step-clock.ts';
import { hasLoopbackNetwork } from '../../support/system.ts';
import { ONE } from './certificates.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

const MIB = 1024 * 1024;
const FRESH = { 'cache-control': 'max-age=60' };
const [HOSTILE, OTHER, FRONT] = ['127.0.1.1', '127.0.2.1', '127.0.3.1'];
/** Makes a request personal, so that nobody else could use its response. */
const COOKIE = 'Cookie: session=1\r\n';
const QUOTAS = { requests: 100, misses: 1_000, bandwidth: 1_000 * MIB };

let origin: OriginUnderTest;
let under: EdgeUnderTest;
/** The responses on which the origin is working. */
let open: Set<ServerResponse>;

/** Starts an origin that never responds to `/slow…`, never completes `/large`, and redirects `/secure` to https. */
async function begin(setting: Partial<EdgeSetting> = {}) {
  const working = new Set<ServerResponse>();
  open = working;
  origin = await startOrigin(({ url = '', headers }, response) => {
    working.add(response.once('close', () => working.delete(response)));
    const [, first] = /bytes=(\d+)/.exec(headers.range ?? '') ?? [];
    if (first)
      response.writeHead(206, { ...FRESH, 'content-range': `bytes ${first}-${first}/${4 * MIB}` }).end('x');
    else if (url === '/large')
      response.writeHead(200, { ...FRESH, 'content-length': 4 * MIB }).write('start');
    else if (url === '/secure' && headers['x-forwarded-proto'] !== 'https')
      response.writeHead(301, { ...FRESH, location: 'https://www.example/secure' }).end();
    else if (!url.startsWith('/slow')) response.writeHead(200, FRESH).end('x'.repeat(1_100));
  });
  under = await startEdge({ origin: origin.url, ...setting });
}
afterEach(async () => {
  await under.close();
  await origin.close();
});

const get = (path: string, localAddress = OTHER, fields: OutgoingHttpHeaders = {}) =>
  new Promise<{ status: number | undefined; cache: string; retry: string | undefined; body: string }>(
    (resolve, reject) => {
      const options = {
        localAddress,
        agent: false,
        headers: { host: 'www.example', connection: 'keep-alive', ...fields },
      };
      request(under.url + path, options, async (response) => {
        const { statusCode: status, headers } = response;
        resolve({
          status,
          cache: String(headers['cache-status']),
          retry: headers['retry-after'],
          body: await text(response),
        });
      })
        .on('error', reject)
        .end();
    },
  );

const head = (path: string, more = '') => `GET ${path} HTTP/1.1\r\nHost: www.example\r\n${more}\r\n`;
function attack(bytes: string): Socket {
  const socket = connect({ host: '127.0.0.1', port: under.port, localAddress: HOSTILE });
  socket
    .on('error', () => undefined)
    .resume()
    .write(bytes);
  return socket;
}
const eventually = <T>(read: () => T) => expect.poll(read, { timeout: 10_000, interval: 10 });
const rejected = (limit: string) => under.metrics.counts.get(`limit_rejected_total ${limit}`) ?? 0;
const NAVIGATION = 'Sec-Fetch-Mode: navigate\r\n';
async function occupy(count: number): Promise<Socket[]> {
  const sockets = Array.from({ length: count }, (_, n) => attack(head(`/slow${n}`, NAVIGATION)));
  await eventually(() => open.size + rejected('origin.connections')).toBe(count);
  return sockets;
}
/** Resets connections, and waits until the edge has noticed. */
async function leave(sockets: readonly Socket[]): Promise<void> {
  const removed = vi.spyOn(Waiters.prototype, 'remove');
  for (const socket of sockets) socket.resetAndDestroy();
  await eventually(() => removed.mock.calls.length).toBeGreaterThanOrEqual(sockets.length);
  removed.mockRestore();
}
function ticketOf(path: string) {
  const key = `www.example${path}` as ResourceKey;
  return under.index.begin(key, key16Of(key, under.site.secret), under.site.id);
}
const variantsOf = (path: string) => under.index.get(ticketOf(path).key16).length;
const fetchWithoutClient = (path: string) =>
  under.edge.replication.copy(under.site, ticketOf(path), { source: 'client', pace: async () => undefined });

describe.runIf(hasLoopbackNetwork())('Abandoned requests', () => {
  it.each([
    ['resets', head('/slow', COOKIE), 1, 'resetAndDestroy'],
    ['closes', head('/slow', COOKIE), 1, 'destroy'],
    ['leaves what may be a long poll', head('/slow'), 1, 'destroy'],
    ['leaves during a download', head('/large'), 1, 'resetAndDestroy'],
    [
      'leaves pipelined requests',
      head('/slow1', `${COOKIE}Content-Length: 0\r\n`) + head('/slow2', COOKIE),
      1,
      'resetAndDestroy',
    ],
  ] as const)('cancels the origin request when the client %s', async (_, bytes, count, leave) => {
    await begin();
    const socket = attack(bytes);
    await eventually(() => open.size).toBe(count);
    if (bytes.includes('/large')) await eventually(() => socket.bytesRead).toBeGreaterThan(0);
    socket[leave]();
    await eventually(() => open.size).toBe(0);
  });

  it('cancels the origin request when an HTTP/2 stream is reset', async () => {
    await begin();
    const { port } = await listenOn(under.edge, ONE);
    const session = connectH2(`https://127.0.0.1:${port}`, { rejectUnauthorized: false });
    const stream = session.request({ ':path': '/slow', cookie: 'session=1' });
    await eventually(() => open.size).toBe(1);
    stream.close(8);
    await eventually(() => open.size).toBe(0);
    session.destroy();
  });

  it.each(['head', 'body'])('stores a page whose %s arrives after its client has left', async (late) => {
    await begin();
    const [socket] = await occupy(1);
    const [response] = open;
    if (late === 'body')
      await Promise.all([once(socket!, 'data'), response?.writeHead(200, FRESH).write('a')]);
    await leave([socket!]);
    // A small body has had half a second in any case.
    if (late === 'body') await elapse(1_000, 'slowness');
    else response?.writeHead(200, FRESH);
    response?.end('page');
    await eventually(() => variantsOf('/slow0')).toBe(1);
  });

  it.each([
    ['private', { 'cache-control': 'private' }],
    ['large', { ...FRESH, 'content-length': 9 * MIB }],
  ])('cancels a %s response that begins after its client has left', async (_, fields) => {
    await begin();
    await leave(await occupy(1));
    expect(open.size).toBe(1);
    for (const response of open) response.writeHead(200, fields).write('start');
    await eventually(() => open.size).toBe(0);
  });

  it('keeps at most 128 fills of one network without their clients', async () => {
    await begin({ options: { quotas: { ...QUOTAS, requests: 1_000 } } });
    await leave(await occupy(140));
    await eventually(() => open.size).toBe(128);
  });

  it('ends a fill that has not reached the origin', async () => {
    await begin({ originOptions: { connections: 1, passConnections: 0 } });
    await leave(await occupy(3));
    for (const response of open) response.end();
    await get('/a');
    expect(origin.seen).toHaveLength(2);
  });

  it('cancels a large body that a conditional request does not need', async () => {
    await begin();
    expect((await get('/large', HOSTILE, { 'if-none-match': '*' })).status).toBe(304);
    await eventually(() => open.size).toBe(0);
  });

  it('continues a fetch for which a replication waits', async () => {
    await begin();
    const sockets = await occupy(2);
    const copied = fetchWithoutClient('/slow0');
    await leave(sockets);
    for (const response of open) response.writeHead(200, { ...FRESH, 'content-length': 9 * MIB }).write('x');
    await eventually(() => open.size).toBe(1);
    for (const response of open) response.end(Buffer.alloc(9 * MIB - 1));
    expect(await copied).toMatchObject({ status: 200 });
  });
});

describe.runIf(hasLoopbackNetwork())('Origin queue', () => {
  it('serves another network while one has filled its share', async () => {
    await begin({ originOptions: { connections: 4, passConnections: 0 } });
    await occupy(4);
    expect((await get('/a')).status).toBe(200);
  });

  it('sends a queued request as soon as another network waits for it', async () => {
    await begin({ originOptions: { connections: 2, passConnections: 0 } });
    await occupy(1);
    attack(head('/a'));
    await eventually(() => rejected('origin.connections')).toBe(1);
    expect((await get('/a')).cache).toContain('collapsed');
  });

  it('lets a request wait for a connection as long as for the response', async () => {
    await begin({ originOptions: { connections: 1, passConnections: 0, responseTimeoutMs: 1 } });
    await occupy(1);
    const waiting = get('/a');
    await eventually(() => rejected('origin.connections')).toBe(1);
    for (const response of open) response.end();
    expect((await waiting).status).toBe(200);
  });

  it('sends a visitor’s request while hundreds of others wait for slow pages', async () => {
    await begin({ options: { quotas: { ...QUOTAS, requests: 1_000 } } });
    await occupy(300);
    expect([open.size, (await get('/a', HOSTILE)).status]).toEqual([300, 200]);
  });

  it('keeps the fills of all origins within their open files', async () => {
    await begin({ originOptions: { files: 4, passConnections: 0 } });
    await occupy(3);
    expect(open.size).toBe(2);
    for (const response of open) response.end();
    await eventually(() => origin.seen.length).toBe(3);
  });

  it('rejects a request at its deadline', async () => {
    await begin({ originOptions: { connections: 1, passConnections: 0, passTimeoutMs: 1_000 } });
    attack(head('/large'));
    await eventually(() => open.size).toBe(1);
    expect([(await get('/a')).status, rejected('origin.wait')]).toEqual([503, 1]);
  });
});

describe.runIf(hasLoopbackNetwork())('Quotas', () => {
  it('limits the requests in flight of one network until they end', async () => {
    await begin({ options: { quotas: { ...QUOTAS, requests: 2 } } });
    const sockets = await occupy(2);
    expect(await get('/a', '127.0.1.2')).toMatchObject({ status: 429, retry: '1' });
    expect((await get('/b')).status).toBe(200);
    for (const socket of sockets) socket.resetAndDestroy();
    await eventually(async () => (await get('/a', HOSTILE)).status).toBe(200);
  });

  it('rejects misses that would wait too long for their rate, except from this machine', async () => {
    await begin({ options: { quotas: { ...QUOTAS, misses: 0.01 } } });
    expect([(await get('/a')).status, (await get('/a', '127.0.0.1')).status]).toEqual([429, 200]);
    expect((await get('/a')).status).toBe(200);
  });

  it.each([
    ['misses', 0.9],
    ['bandwidth', 1_000],
  ])('delays a request above the rate of %s', async (name, rate) => {
    await begin({ options: { quotas: { ...QUOTAS, [name]: rate } } });
    expect([(await get('/a')).body.length, rejected(`client.${name}`)]).toEqual([1_100, 1]);
  });
});

describe.runIf(hasLoopbackNetwork()).each([0, 1])('Streams with %i threads', (threads) => {
  it('make room for the WebSocket of another network when open files are short', async () => {
    const sockets = new Set<Duplex>();
    const server = createServer().on('upgrade', (_, socket) => {
      sockets.add(socket.resume().once('end', () => sockets.delete(socket.destroy())));
      socket.write('HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n');
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void server.close());
    // Three streams take all files that streams may have.
    const files = new OpenFiles(new CountingMetrics(), {
      limit: () => 32,
      used: () => 14 + 2 * sockets.size,
    });
    await begin({
      threads,
      origin: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
      deps: { files },
    });
    const upgrade = async (localAddress: string) => {
      const socket = connect({ host: '127.0.0.1', port: under.port, localAddress });
      socket.write('GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n');
      return { socket, status: String(await once(socket, 'data')).split(' ')[1] };
    };
    const all = [];
    for (const from of [HOSTILE, HOSTILE, HOSTILE, HOSTILE, OTHER]) all.push(await upgrade(from));
    expect(all.map(({ status }) => status)).toEqual(['101', '101', '101', '503', '101']);
    const tunnels = all.toSpliced(3, 1);
    await eventually(() => tunnels.map(({ socket }) => socket.destroyed)).toEqual([
      true,
      false,
      false,
      false,
    ]);
  });

  it('leave the places of their network to its other requests', async () => {
    await begin({ threads, options: { quotas: { ...QUOTAS, requests: 2 } } });
    const usual = origin.handler;
    origin.handler = (_request, response) =>
      response.writeHead(200, { 'content-type': 'text/event-stream' }).flushHeaders();
    for (const headers of [{}, { accept: 'text/event-stream' }]) {
      const stream = request(`${under.url}/events`, { localAddress: OTHER, headers }).end();
      const [response] = await once(stream, 'response');
      expect(response.on('error', () => undefined).statusCode).toBe(200);
    }
    origin.handler = usual;
    expect((await get('/a')).status).toBe(200);
    expect((await get('/events', OTHER, { accept: 'text/event-stream' })).status).toBe(429);
  });

  it.each(['GET', 'POST'])('include long polls by %s, which are bounded all the same', async (method) => {
    await begin({ threads, options: { quotas: { ...QUOTAS, requests: 4 } } });
    let polls = 0;
    const poll = () =>
      request(`${under.url}/slow/${polls++}`, { method, localAddress: OTHER })
        .on('error', () => undefined)
        .end();
    while (polls < 4) poll();
    await eventually(() => open.size).toBe(4);
    await eventually(async () => (await get('/a')).status).toBe(200);
    await eventually(() => poll() && open.size).toBe(8);
    expect((await get('/b')).status).toBe(429);
  });
});

describe.runIf(hasLoopbackNetwork())('Memory', () => {
  it('makes only the busiest network wait when memory is exhausted', async () => {
    const memory = new SetMemory();
    memory.measure('exhausted');
    await begin({ deps: { memory } });
    const [first] = await occupy(4);
    const waiting = get('/b', HOSTILE);
    await eventually(() => memory.rejected).toBe(1);
    expect(await get('/a')).toMatchObject({ status: 200, cache: expect.stringContaining('detail=overload') });
    expect(origin.seen.map(({ url }) => url)).not.toContain('/b');
    first?.resetAndDestroy();
    expect((await waiting).status).toBe(200);
  });

  it('reads a private download in short pieces, which its slow client keeps in memory', async () => {
    await begin();
    const pushed = vi.spyOn(PulledBody.prototype, 'push');
    onTestFinished(() => pushed.mockRestore());
    const download = get('/slow');
    await eventually(() => open.size).toBe(1);
    const body = randomBytes(4 * MIB).toString('hex');
    for (const response of open)
      response.writeHead(200, { 'cache-control': 'private', 'content-length': body.length }).end(body);
    expect((await download).body === body).toBe(true);
    const later = pushed.mock.calls.slice(4).map(([piece]) => piece?.length ?? 0);
    expect(Math.max(...later)).toBeLessThanOrEqual(64 * 1024);
  });

  it('pauses a large download while memory is exhausted', async () => {
    const world = { clock: new StepClock(), metrics: new CountingMetrics() };
    const memory = new MemoryMonitor(MIB, world, processOf(100 * MIB));
    memory.close();
    await begin({ deps: { memory } });
    origin.handler = (_request, response) => void response.end(Buffer.alloc(2 * MIB));
    const download = get('/a');
    await eventually(() => world.metrics.counts.has('limit_rejected_total memory.total')).toBe(true);
    expect(under.observations).toEqual([]);
    await eventually(() => world.clock.advance(100).then(() => under.observations.length)).toBe(1);
    expect((await download).body).toHaveLength(2 * MIB);
  });

  it('passes a piece on before its download pauses for memory', async () => {
    const clock = new StepClock();
    const memory = new MemoryMonitor(MIB, { clock, metrics: new CountingMetrics() }, processOf(100 * MIB));
    memory.close();
    await begin({
      deps: { memory: Object.assign(new SetMemory(), { received: memory.received.bind(memory) }) },
    });
    // Only the last byte is beyond the size up to which nothing pauses.
    const body = Buffer.alloc(64 * 1024 + 1);
    origin.handler = (_request, response) =>
      void response.writeHead(200, { ...FRESH, 'content-length': body.length }).end(body);
    expect((await get('/a')).body).toHaveLength(body.length);
    await clock.advance(1_000);
  });

  it('serves without storing while too many responses wait for the disk', async () => {
    await begin({ options: { backlogBytes: 60_000 } });
    const disk = Promise.withResolvers<void>();
    const store = under.index.store.bind(under.index);
    under.index.store = (...response) => disk.promise.then(() => store(...response));
    const served = [await get('/a'), await get('/b'), await get('/c')];
    disk.resolve();
    expect(served.map(({ cache }) => cache.split('; ').at(-1))).toEqual([
      'stored',
      'stored',
      'detail=overload',
    ]);
    expect((await get('/d')).cache).toContain('stored');
  });

  it('does not store the response for a long URL', async () => {
    await begin();
    expect(await get(`/a?${'x'.repeat(7_900)}`)).toMatchObject({
      status: 200,
      cache: expect.stringContaining('detail=size'),
    });
  });
});

describe.runIf(hasLoopbackNetwork())('Unread downloads', () => {
  const SIZE = 12 * MIB;

  it.each([
    ['another client', async () => (await get('/file')).body.length],
    ['a replication', async () => (await fetchWithoutClient('/file'))?.size],
  ])('pauses the fetch of a large body until %s needs it', async (_, need) => {
    await begin({ options: { maxObjectBytes: SIZE, quotas: QUOTAS } });
    const stalled = vi.spyOn(StreamingBody.prototype, 'stalled');
    onTestFinished(() => stalled.mockRestore());
    origin.handler = (_request, response) =>
      void response.writeHead(200, { ...FRESH, 'content-length': SIZE }).end(Buffer.alloc(SIZE));
    const socket = attack(head('/file')).pause();
    await eventually(() => stalled.mock.settledResults.at(-1)?.type).toBe('incomplete');
    expect([await need(), origin.seen.length]).toEqual([SIZE, 1]);
    socket.destroy();
  });
});

describe.runIf(hasLoopbackNetwork())('Range amplification', () => {
  it('fetches only the first range of a file that cannot be sliced, and the whole for a second one', async () => {
    await begin();
    const byte = (at: number) => get('/large', HOSTILE, { range: `bytes=${at}-${at}` });
    expect((await byte(MIB)).status).toBe(206);
    expect(origin.seen.map(({ headers }) => headers.range)).toEqual([`bytes=${MIB}-${MIB}`]);
    expect(under.observations[0]?.size).toBe(4 * MIB);
    expect((await byte(1)).body).toBe('t');
    for (const response of open) response.end(Buffer.alloc(4 * MIB - 'start'.length));
    await eventually(() => variantsOf('/large')).toBe(1);
  });

  it('does not store an error that a range provoked', async () => {
    await begin();
    origin.handler = ({ headers }, response) =>
      void response.writeHead(headers.range ? 416 : 200, FRESH).end();
    expect([(await get('/a', HOSTILE, { range: 'bytes=9-' })).status, (await get('/a')).status]).toEqual([
      416, 200,
    ]);
  });
});

describe.runIf(hasLoopbackNetwork())('Schemes and fronts', () => {
  const https = { 'x-forwarded-proto': 'https' };

  it('does not share a redirect between http and https', async () => {
    await begin({ options: { trusted: [FRONT] } });
    for (let round = 0; round < 3; round++) {
      expect((await get('/secure', FRONT)).status).toBe(301);
      expect((await get('/secure', FRONT, https)).status).toBe(200);
      expect((await get('/secure', HOSTILE, https)).status).toBe(301);
    }
    expect(origin.seen).toHaveLength(2);
  });

  it.each([
    ['a TLS listener', () => listenOn(under.edge, ONE)],
    ['a TLS front', () => get('/a', FRONT, https)],
  ])('states https in fetches for other PoPs with %s', async (_, prepare) => {
    await begin({ options: { trusted: [FRONT] } });
    await prepare();
    expect(await fetchWithoutClient('/secure')).toMatchObject({ status: 200 });
    expect((await get('/secure', FRONT, https)).cache).toContain('hit');
  });

  it('attributes demand to the last address that a front has written', async () => {
    await begin({
      options: { trusted: [FRONT, '10.0.0.0/8'] },
      deps: { regionOf: (address) => address as RegionId },
    });
    for (const [from, stated, client] of [
      [FRONT, '192.0.2.66, 198.51.100.7, 10.1.2.3', '198.51.100.7'],
      [FRONT, '[2001:db8::1]:443', '2001:db8::1'],
      [FRONT, '192.0.2.66, unknown', FRONT],
      [HOSTILE, '192.0.2.66', HOSTILE],
    ]) {
      await get('/a', from, { 'x-forwarded-for': stated });
      await eventually(() => under.observations.at(-1)?.region).toBe(client);
    }
  });

  it('applies quotas to the clients of a front, but not to the front', async () => {
    await begin({ options: { trusted: [FRONT], quotas: { ...QUOTAS, misses: 0.01 } } });
    expect((await get('/a', FRONT, { 'x-forwarded-for': '192.0.2.1' })).status).toBe(429);
    expect((await get('/a', FRONT)).status).toBe(200);
  });
});
