import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { connect as connectHttp2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { connect as connectTls } from 'node:tls';
import type { Worker } from 'node:worker_threads';
import type { Client } from 'undici';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { withAddresses } from '../../node/http/threads/addresses.ts';
import { key16Of, type ResourceKey } from '../../protocol/core/ids.ts';
import { ONE } from '../integration/http/certificates.ts';
import { type OriginUnderTest, startOrigin } from '../integration/http/origin.ts';
import { ntlmOrigin, visitor } from '../integration/http/origins/ntlm.ts';
import { type EdgeUnderTest, realClock, startEdge } from '../support/edge-under-test.ts';
import { listenOn } from '../support/listen.ts';
import { connectToEachThread, get } from '../support/thread-clients.ts';

const CONNECTIONS = 64;
const FRESH = { 'cache-control': 'max-age=3600' };
const INSECURE = { rejectUnauthorized: false };

const withPort = (port: number, listen: (port: number) => Promise<unknown>) =>
  withAddresses([{ host: '127.0.0.1', port, secure: false }], [], ([binding]) =>
    listen((binding!.bound as { port: number }).port),
  );

describe.skipIf(process.platform !== 'linux')('An edge with two threads', () => {
  const workers: Worker[] = [];
  let origin: OriginUnderTest;
  let under: EdgeUnderTest;
  let securePort: number;
  let clients: [Client, Client];
  let version = 0;

  const states = async () => (await under.edge.listeners.threads?.()) ?? [];
  const total = async (field: 'connections' | 'hits' | 'relayed') =>
    (await states()).reduce((sum, state) => sum + state[field], 0);
  const fromEach = (path: string, headers = {}) =>
    Promise.all(clients.map(async (client) => String((await get(client, path, headers)).body)));

  /** Requests a path until every thread has answered it itself. Returns the number of requests. */
  async function makePopular(path: string, headers = {}): Promise<number> {
    const before = await states();
    let requests = 0;
    while ((await states()).some(({ hits }, at) => hits === before[at]?.hits))
      requests += (await fromEach(path, headers)).length;
    return requests;
  }

  /** Makes the origin wait, and returns its next response. */
  const nextOriginResponse = () =>
    new Promise<ServerResponse>((resolve) => {
      origin.handler = (_request, response) => resolve(response);
    });

  beforeAll(async () => {
    process.on('worker', (worker) => workers.push(worker));
    origin = await startOrigin(() => undefined);
    under = await startEdge({ origin: origin.url, threads: 2, options: { maxConnections: CONNECTIONS } });
    ({ port: securePort } = await listenOn(under.edge, ONE));
  });
  beforeEach(async () => {
    origin.handler = ({ headers }, response) =>
      void response.writeHead(200, { ...FRESH, vary: 'accept' }).end(`${headers.accept ?? version}`);
    clients = (await connectToEachThread(under.url, states)) as [Client, Client];
  });
  afterEach(async () => {
    await Promise.all(clients.map((client) => client.destroy()));
    await expect.poll(() => total('connections')).toBe(0);
  });
  afterAll(async () => {
    await under.close();
    await origin.close();
  });

  it('collapses the misses of both threads', async () => {
    const [relayed, fetched] = [await total('relayed'), nextOriginResponse()];
    const bodies = fromEach('/collapsed');
    await expect.poll(() => total('relayed')).toBe(relayed + 2);
    (await fetched).writeHead(200, FRESH).end('once');
    expect(await bodies).toEqual(['once', 'once']);
    expect(origin.seen.filter(({ url }) => url === '/collapsed')).toHaveLength(1);
  });

  it('serves no copy to a client that has signed in with NTLM', async () => {
    const { handler, users } = ntlmOrigin();
    origin.handler = handler;
    await makePopular('/open');
    const [alice, guest] = [visitor(clients[0]), visitor(clients[1])];
    // The thread does not know this host yet, and relays the handshake without admitting it.
    expect(await alice.signIn('alice', { headers: { host: 'new.test' } })).toBe('alice');
    expect([await alice.ask('/open'), await guest.ask('/open')]).toEqual(['alice', 'guest']);
    expect(await alice.ask('/inbox', { method: 'POST', body: 'form' })).toBe('alice');
    expect(await guest.ask('/inbox')).toBe(401);
    await alice.leave();
    await expect.poll(() => users.size).toBe(0);
  });

  it('counts the hits of the threads', async () => {
    let requests = await makePopular('/counted');
    for (let round = 0; round < 10; round += 1) requests += (await fromEach('/counted')).length;
    const counted = () =>
      under.observations
        .filter(({ key }) => key.endsWith('/counted'))
        .reduce((sum, { count = 1 }) => sum + count, 0);
    await expect.poll(counted).toBe(requests);
  });

  it('serves no copy after a purge', async () => {
    await makePopular('/purged');
    version += 1;
    under.index.purge(key16Of(`127.0.0.1:${under.port}/purged` as ResourceKey, under.site.secret));
    expect(await fromEach('/purged')).toEqual([`${version}`, `${version}`]);
  });

  it('passes uncacheable requests on by itself, each once, until a response can be stored', async () => {
    let control = 'private';
    origin.handler = ({ headers }, response) =>
      void response.writeHead(200, { 'cache-control': control }).end(headers.cookie ?? 'anybody');
    let requests = await makePopular('/personal');
    for (const cookie of ['user=a', 'user=b']) {
      expect(await fromEach('/personal', { cookie })).toEqual([cookie, cookie]);
      requests += 2;
    }
    const asked = () => origin.seen.filter(({ url }) => url === '/personal').length;
    expect(asked()).toBe(requests);
    const passes = () =>
      under.observations.filter(({ key, hit }) => key.endsWith('/personal') && hit === 'pass');
    await expect.poll(() => passes().length).toBe(requests);
    control = 'max-age=3600';
    const statusOf = async () => (await get(clients[0], '/personal')).headers['cache-status'];
    await expect.poll(statusOf).toContain('hit');
  });

  it('does not bypass the cache for a URL because a client with credentials got a private response', async () => {
    origin.handler = ({ headers }, response) =>
      void response.writeHead(200, headers.authorization ? { 'cache-control': 'private' } : FRESH).end();
    // The second request finds that the threads know the host.
    for (const _ of [1, 2]) await fromEach('/mixed', { authorization: 'Basic YTpi' });
    await get(clients[0], '/mixed');
    const hitsOf = () => under.observations.filter(({ key }) => key.endsWith('/mixed')).map(({ hit }) => hit);
    await expect.poll(hitsOf).toEqual(['pass', 'pass', 'pass', 'pass', 'miss']);
  });

  it('counts the uncacheable requests of all threads against one quota', async () => {
    origin.handler = (_request, response) =>
      void response.writeHead(200, { 'cache-control': 'no-store' }).end('.');
    const limited = await startEdge({
      origin: origin.url,
      threads: 2,
      options: { trusted: ['127.0.0.1/32'], quotas: { requests: 8, misses: 1e6, bandwidth: 1e9 } },
    });
    const statesOf = async () => (await limited.edge.listeners.threads?.()) ?? [];
    // The tests below end the threads of the first edge.
    workers.splice(2);
    const groups: Client[][] = [];
    onTestFinished(async () => {
      await Promise.all(groups.flat().map((client) => client.destroy()));
      await limited.close();
    });
    while (groups.length < 5) groups.push(await connectToEachThread(limited.url, statesOf));
    const ask = async (client: Client) =>
      (await get(client, '/limited', { 'x-forwarded-for': '192.0.2.1' })).statusCode;
    while ((await statesOf()).some(({ hits }) => hits === 0))
      for (const client of groups[0] ?? []) await ask(client);
    const held: ServerResponse[] = [];
    // Send the head at once, or a request would soon count as a long poll.
    origin.handler = (_request, response) => {
      response.writeHead(200, { 'cache-control': 'no-store', 'content-length': 2 }).write('.');
      held.push(response);
    };
    const statuses: number[] = [];
    const answers: Promise<unknown>[] = [];
    for (const client of groups.flat()) {
      answers.push(ask(client).then((status) => statuses.push(status)));
      await expect
        .poll(() => held.length + statuses.length, { interval: 5, timeout: 10_000 })
        .toBe(answers.length);
    }
    for (const response of held) response.end('.');
    await Promise.all(answers);
    expect(statuses).toEqual([429, 429, ...Array(8).fill(200)]);
  });

  it('selects among the copies of variants', async () => {
    for (const accept of ['a/a', 'b/b']) await makePopular('/varies', { accept });
    for (const accept of ['a/a', 'b/b', 'c/c'])
      expect(await fromEach('/varies', { accept })).toEqual([accept, accept]);
  });

  it('gives a client its particular variant, although only the common one is popular', async () => {
    origin.handler = ({ headers }, response) =>
      void response.writeHead(200, FRESH).end(headers['x-key'] ?? 'common');
    await get(clients[0], '/keyed', { 'x-key': 'own' });
    await makePopular('/keyed');
    expect(await fromEach('/keyed', { 'x-key': 'own' })).toEqual(['own', 'own']);
  });

  it('relays large bodies in both directions, and then serves hits on the same connections', async () => {
    await makePopular('/after');
    const body = randomBytes(512 * 1024).toString('hex');
    origin.handler = (_request, response, seen) => void response.end(seen.body);
    for (const client of clients) {
      const response = await client.request({ method: 'POST', path: '/echo', body });
      expect((await response.body.text()) === body).toBe(true);
    }
    await makePopular('/after');
  });

  it('keeps the responses that an HTTP/2 client reads late', async () => {
    origin.handler = (_request, response) => void response.writeHead(200, FRESH).end(Buffer.alloc(200_000));
    const session = connectHttp2(`https://127.0.0.1:${securePort}`, INSECURE);
    const request = (headers = {}) => session.request({ ':path': '/unread', ...headers });
    const hits = await total('hits');
    while ((await total('hits')) === hits) await once(request().resume(), 'close');
    const streams = Array.from({ length: 12 }, () => request({ range: 'bytes=1-' }));
    await Promise.all(streams.map((stream) => once(stream, 'response')));
    const bodies = await Promise.all(streams.map((stream) => buffer(stream)));
    expect(bodies.map(({ length }) => length)).toEqual(Array(12).fill(199_999));
    session.destroy();
  });

  it('limits the connections of all threads together', async () => {
    const open = new Set<Socket>();
    for (let count = 0; count < CONNECTIONS + 8; count += 1) {
      const socket = connect({ port: under.port, host: '127.0.0.1', localAddress: '127.0.9.1' });
      open.add(socket.on('error', () => undefined).on('close', () => open.delete(socket)));
      socket.write('OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n');
      await once(socket, 'data');
    }
    await expect.poll(() => open.size).toBe(CONNECTIONS - clients.length);
    for (const socket of open) socket.destroy();
  });

  it('resumes a TLS session in any thread', async () => {
    const first = connectTls(securePort, '127.0.0.1', INSECURE).resume();
    const [session] = await once(first, 'session');
    first.destroy();
    for (let count = 0; count < 12; count += 1) {
      const socket = connectTls(securePort, '127.0.0.1', { ...INSECURE, session });
      await once(socket, 'secureConnect');
      expect(socket.isSessionReused()).toBe(true);
      socket.destroy();
    }
  });

  it('does not share its port with the threads of another daemon', async () => {
    await expect(withPort(under.port, async () => undefined)).rejects.toThrow('EADDRINUSE');
  });

  it('keeps a port that it has chosen from other sockets until the threads listen', async () => {
    const rival = withPort(0, (port) => withPort(port, async () => undefined));
    await expect(rival).rejects.toThrow('EADDRINUSE');
  });

  it('retires the connections of all threads', async () => {
    await makePopular('/retired');
    under.edge.retireConnections();
    await under.edge.unfinished();
    for (const client of clients) expect((await get(client, '/retired')).headers.connection).toBe('close');
  });

  it('replaces a thread that dies, and loses only its connections', async () => {
    let fetched = nextOriginResponse();
    const lost = get(clients[0], '/lost', { authorization: 'Bearer a' }).catch(() => 'lost');
    const cancelled = once(await fetched, 'close');
    fetched = nextOriginResponse();
    const kept = get(clients[1], '/kept');
    await workers[0]?.terminate();
    expect(await lost).toBe('lost');
    await cancelled;
    (await fetched).end('kept');
    expect(String((await kept).body)).toBe('kept');
    await expect
      .poll(states, { timeout: 120_000 })
      .toMatchObject([{ running: true, restarts: 1 }, { restarts: 0 }]);
    for (const client of await connectToEachThread(`https://127.0.0.1:${securePort}`, states))
      await client.destroy();
  });

  it('ends a thread that no longer responds', async () => {
    const { after } = realClock;
    const hurried = vi
      .spyOn(realClock, 'after')
      .mockImplementation((ms, run) => after(ms <= 100 ? 0 : ms, run));
    workers[1]?.removeAllListeners('message');
    await once(workers[1]!, 'exit');
    hurried.mockRestore();
  });
});
