import { once } from 'node:events';
import { createServer } from 'node:http';
import { createServer as createHttp2Server } from 'node:http2';
import { type AddressInfo, connect, createServer as createNetServer, type Server } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { createOrigin } from '../../../../node/http/origins/client.ts';
import type { OriginOptions } from '../../../../node/http/origins/options.ts';
import type { OriginRequest } from '../../../../node/http/origins/origin.ts';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { type EdgeSetting, realClock } from '../../../support/edge-under-test.ts';
import { listenOn } from '../../../support/listen.ts';
import { freePort } from '../../../support/ports.ts';
import { CountingMetrics, silentLog } from '../../../support/step-clock.ts';
import { ONE } from '../certificates.ts';
import { ntlmOrigin, visitor } from './ntlm.ts';
import { edgeFor, replying, server } from './rig.ts';

async function start(toml = '', more: Partial<EdgeSetting> = {}) {
  const { handler, users } = ntlmOrigin();
  const origin = await server(handler);
  return { ...(await edgeFor(`origin = "${origin.url}"\n${toml}`, {}, more)), origin, users };
}

async function urlOf(origin: Server): Promise<string> {
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  onTestFinished(() => void origin.close());
  return `http://127.0.0.1:${(origin.address() as AddressInfo).port}`;
}

/** Opens a connection, and returns it with a function that shows all that it has received. */
function rawClient(port: number) {
  let received = '';
  const socket = connect(port, '127.0.0.1').on('data', (bytes) => (received += bytes));
  onTestFinished(() => void socket.destroy());
  return { socket, received: () => received };
}

const head = (line: string, ...fields: string[]) =>
  [`${line} HTTP/1.1`, 'Host: www.test', ...fields, '\r\n'].join('\r\n');

describe('A sign-in with NTLM or Negotiate', () => {
  it.each([
    ['NTLM', {}, ''],
    ['negotiate', { method: 'POST', body: 'form' }, ''],
    ['nTlM', { method: 'HEAD' }, ''],
    ['Negotiate', { method: 'LOCK', body: '<lock/>' }, ''],
    ['NTLM', { headers: { range: 'bytes=0-' } }, ''],
    ['NTLM', {}, 'authorize = "origin"'],
    ['NTLM', {}, 'rules = [{ lifetime = "1h" }]'],
  ])('serves only its own connection after %s with %j %s', async (scheme, more, toml) => {
    const { url, users } = await start(toml);
    const [alice, bob, anonymous] = [visitor(url), visitor(url), visitor(url)];
    await alice.signIn('alice', more, scheme);
    expect(await anonymous.ask('/inbox')).toBe(401);
    await bob.signIn('bob', more, scheme);
    for (const path of ['/inbox', '/other'])
      expect([await alice.ask(path), await bob.ask(path), await anonymous.ask(path)]).toEqual([
        'alice',
        'bob',
        401,
      ]);
    await alice.leave();
    await expect.poll(() => [...users.values()]).toEqual(['bob']);
  });

  it('gets no stored response, and replaces none', async () => {
    const { url } = await start();
    const [alice, anonymous] = [visitor(url), visitor(url)];
    await anonymous.ask('/open');
    await alice.signIn('alice');
    expect([await alice.ask('/open'), await anonymous.ask('/open')]).toEqual(['alice', 'guest']);
  });

  it('leaves the cache in use if the origin gets no Authorization', async () => {
    const { get, origin } = await start('requestHeaders = { Authorization = false }');
    for (const token of ['a', 'b']) await get('/open', { authorization: `NTLM ${token}` });
    expect(origin.seen).toHaveLength(1);
  });

  it.each(['a trusted front', 'another proxy', 'HTTP/2'])(
    'covers one request on a connection of %s',
    async (kind) => {
      const under = await start(
        '',
        kind === 'a trusted front' ? { options: { trusted: ['127.0.0.0/8'] } } : {},
      );
      const { port } = await listenOn(under.edge, ONE);
      const shared = visitor(`https://127.0.0.1:${port}`, {
        allowH2: kind === 'HTTP/2',
        connect: { rejectUnauthorized: false },
      });
      const more = kind === 'another proxy' ? { headers: { via: '1.1 balancer' } } : {};
      await shared.leg('NTLM hello', more);
      expect(await shared.ask('/inbox', more)).toBe(401);
      expect(await shared.leg('NTLM alice', more)).toBe('alice');
      expect([await shared.ask('/inbox', more), await shared.leg('NTLM forged', more)]).toEqual([401, 401]);
      expect(await shared.signIn('bob', { ...more, method: 'HEAD' })).toBe('');
    },
  );

  it('stays with its origin when an earlier one recovers', async () => {
    const [first, second] = [await server(replying(503)), await server(ntlmOrigin().handler)];
    const alice = visitor((await edgeFor(`origin = ["${first.url}", "${second.url}"]`)).url);
    await alice.leg('NTLM hello');
    first.handler = ntlmOrigin().handler;
    expect([await alice.leg('NTLM alice'), await alice.ask('/other')]).toEqual(['alice', 'alice']);
  });

  it('starts again after the origin has closed the connection', async () => {
    const { url, origin } = await start();
    const alice = visitor(url);
    await alice.signIn('alice');
    origin.rest();
    expect([await alice.ask('/inbox'), await alice.signIn('alice')]).toEqual([401, 'alice']);
  });

  it.each(['GET', 'DELETE'])('serves pipelined requests with %s in turn', async (method) => {
    const { socket, received } = rawClient((await start()).port);
    const legs = ['hello', 'alice'].map((token) => head(`${method} /inbox`, `Authorization: NTLM ${token}`));
    socket.write([...legs, head(`${method} /1`), head(`${method} /2`)].join(''));
    await expect.poll(() => received().match(/alice/g)).toHaveLength(3);
  });

  it.each([0, 1])('completes in the handshake of a WebSocket, with %i threads', async (threads) => {
    const { judge } = ntlmOrigin();
    const origin = createNetServer((socket) => {
      socket
        .on('error', () => undefined)
        .on('data', (bytes) => {
          if (String(bytes) === 'ping') return void socket.write(', pong');
          const result = judge(socket, /authorization: (.*)/.exec(String(bytes))?.[1]);
          socket.write(
            'user' in result
              ? `HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n${result.user}`
              : `HTTP/1.1 401 No\r\nWWW-Authenticate: ${result.challenge}\r\nContent-Length: 0\r\n\r\n`,
          );
        });
    });
    const { port } = await edgeFor(`origin = "${await urlOf(origin)}"`, {}, threads ? { threads } : {});
    const leg = (token: string, ...more: string[]) =>
      head('GET /live', 'Connection: Upgrade', 'Upgrade: websocket', `Authorization: NTLM ${token}`, ...more);
    const { socket, received } = rawClient(port);
    for (const [sent, expected] of [
      [leg('hello'), 'NTLM challenge'],
      [leg('alice'), 'alice'],
      ['ping', 'alice, pong'],
    ] as const) {
      socket.write(sent);
      await expect.poll(received).toContain(expected);
    }
    const proxy = rawClient(port);
    proxy.socket.write(leg('hello', 'Via: 1.1 balancer'));
    await once(proxy.socket, 'close');
  });

  it('continues if the challenge overtakes an upload', async () => {
    const origin = await urlOf(createServer(ntlmOrigin().handler));
    const { socket, received } = rawClient((await edgeFor(`origin = "${origin}"`)).port);
    socket.write(`${head('POST /inbox', 'Authorization: NTLM hello', 'Content-Length: 4')}ab`);
    await expect.poll(received).toContain('NTLM challenge');
    socket.write(`cd${head('POST /inbox', 'Authorization: NTLM alice', 'Content-Length: 0')}`);
    await expect.poll(received).toContain('alice');
  });
});

describe('Connections that have carried NTLM or Negotiate', () => {
  function clientOf(origin: string, options: Partial<OriginOptions> = {}) {
    const client = createOrigin(options, {
      clock: realClock,
      log: silentLog,
      metrics: new CountingMetrics(),
    });
    onTestFinished(() => client.close());
    const request = {
      site: { id: 'test', origin } as Site,
      method: 'GET',
      path: '/',
      host: 'a.test',
      headers: [],
    };
    return async (more: Partial<OriginRequest>) => text((await client.fetch({ ...request, ...more })).body);
  }

  it('are limited at the cost of the network that has the most', async () => {
    const { handler, users } = ntlmOrigin();
    const send = clientOf((await server(handler)).url, { boundConnections: 3 });
    for (const id of ['a1', 'b1', 'b2', 'b3', 'b4']) {
      const signIn = { id, network: id.charAt(0), lasts: true, ended: new AbortController().signal };
      for (const token of ['hello', id])
        await send({ signIn, headers: [['authorization', `NTLM ${token}`]] });
    }
    await expect.poll(() => [...users.values()]).toEqual(['a1', 'b3', 'b4']);
  });

  it.each([false, true])('serve no other request without a sign-in (gRPC: %s)', async (isGrpc) => {
    const origin = isGrpc
      ? createHttp2Server(({ socket }, response) => response.end(`${socket.remotePort}`))
      : createServer(({ socket }, response) => response.end(`${socket.remotePort}`));
    const send = clientOf(await urlOf(origin));
    const port = await send({ isGrpc, headers: [['authorization', 'Negotiate ticket']] });
    expect(await send({ isGrpc })).not.toBe(port);
  });
});
