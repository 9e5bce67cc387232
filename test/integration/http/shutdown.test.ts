import { once } from 'node:events';
import http, { type IncomingMessage } from 'node:http';
import { connect } from 'node:http2';
import https from 'node:https';
import type { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { Client } from 'undici';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startOrigin } from '../../e2e/origin.ts';
import { startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { elapse } from '../../support/real-time.ts';
import { silentLog } from '../../support/step-clock.ts';
import { ONE } from './certificates.ts';

/** More than the buffers of a loopback connection hold. */
const LARGE = 12 << 20;
const LONG_GRACE_MS = 3_600_000;
const PROTOCOLS = ['HTTP/1.1', "HTTP/1.1 in Node's parser", 'HTTP/1.1 over TLS', 'HTTP/2'] as const;

/** Starts an edge and a client with one persistent connection. */
async function start(protocol: (typeof PROTOCOLS)[number]) {
  const origin = await startOrigin();
  origin.sizeOf = (path) => (path.startsWith('/large') ? LARGE : 100);
  const warnings: unknown[] = [];
  const under = await startEdge({
    origin: origin.url,
    deps: { log: { ...silentLog, warn: (_, fields) => warnings.push(fields) } },
  });
  onTestFinished(() => under.close().then(origin.close));
  const { port } = await listenOn(under.edge, ONE);
  const secureUrl = `https://127.0.0.1:${port}`;
  const session =
    protocol === 'HTTP/2'
      ? connect(secureUrl, { rejectUnauthorized: false }).on('error', () => undefined)
      : undefined;
  const [client, url] = protocol === 'HTTP/1.1 over TLS' ? [https, secureUrl] : [http, under.url];
  const agent = new client.Agent({ keepAlive: true, maxSockets: 1, rejectUnauthorized: false });
  let connection: string | undefined;
  const get = async (path: string): Promise<Readable> => {
    if (session) {
      const stream = session.request({ ':path': path, ':authority': 'one.example' });
      await once(stream, 'response');
      return stream;
    }
    const headers = { host: 'one.example', ...(protocol.endsWith('parser') && { 'content-length': 0 }) };
    const [response] = (await once(client.get(url + path, { agent, headers }), 'response')) as [
      IncomingMessage,
    ];
    connection = response.headers.connection;
    return response;
  };
  return {
    edge: under.edge,
    secureUrl,
    get,
    warnings,
    isToldToLeave: () => session?.closed ?? connection === 'close',
  };
}

describe.each(PROTOCOLS)('Ending connections, %s', (protocol) => {
  it('lets a stalled response finish, and closes without waiting for the grace', async () => {
    const { edge, get, warnings } = await start(protocol);
    const body = await get('/large');
    const closed = edge.close(LONG_GRACE_MS);
    await elapse(600, 'slowness');
    expect((await buffer(body)).length).toBe(LARGE);
    await closed;
    expect(warnings).toEqual([]);
  });

  it('asks a connected client to reconnect, also in a hit from memory', async () => {
    const { edge, get, isToldToLeave } = await start(protocol);
    for (let n = 0; n < 20; n += 1) await buffer(await get('/small'));
    expect(isToldToLeave()).toBe(false);
    edge.retireConnections();
    if (protocol !== 'HTTP/2') expect((await buffer(await get('/small'))).length).toBe(100);
    await expect.poll(isToldToLeave).toBe(true);
  });
});

it('lets undici read the last HTTP/2 response before the connection ends', async () => {
  const { edge, secureUrl } = await start('HTTP/1.1');
  const client = new Client(secureUrl, { allowH2: true, connect: { rejectUnauthorized: false } });
  const { body } = await client.request({ method: 'GET', path: '/large', headers: { host: 'one.example' } });
  const closed = edge.close(LONG_GRACE_MS);
  let length = 0;
  for await (const piece of body) {
    length += piece.length;
    await elapse(2, 'slowness');
  }
  expect(length).toBe(LARGE);
  await closed;
});

it.each(['HTTP/1.1', 'HTTP/2'] as const)(
  'logs the responses over %s that outlast the grace',
  async (protocol) => {
    const { edge, get, warnings } = await start(protocol);
    (await get('/large?user=1')).on('error', () => undefined);
    await edge.close(10);
    expect(warnings).toContainEqual({ connections: 1, resources: ['one.example/large'] });
  },
);
