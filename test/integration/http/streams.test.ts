import { on, once } from 'node:events';
import {
  createServer,
  type IncomingMessage,
  type RequestOptions,
  request,
  type ServerResponse,
} from 'node:http';
import { connect as connectHttp2 } from 'node:http2';
import { type AddressInfo, connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { type EdgeSetting, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { freePort } from '../../support/ports.ts';
import { StepClock } from '../../support/step-clock.ts';
import { ONE } from './certificates.ts';

const ignore = () => undefined;

/** Starts an edge. The test plays the origin: `arrival` returns its next request and response. */
async function start(setting: Partial<EdgeSetting> = {}) {
  const origin = createServer().listen(await freePort(), '127.0.0.1');
  const requests = on(origin, 'request');
  await once(origin, 'listening');
  const under = await startEdge({
    origin: `http://127.0.0.1:${(origin.address() as AddressInfo).port}`,
    ...setting,
  });
  onTestFinished(async () => {
    await under.close();
    origin.close().closeAllConnections();
  });
  const arrival = async () => (await requests.next()).value as [IncomingMessage, ServerResponse];
  const send = (options: RequestOptions) => {
    const client = request(under.url, options).on('error', ignore);
    client.flushHeaders();
    return { client, response: new Promise<IncomingMessage>((resolve) => client.once('response', resolve)) };
  };
  const subscribe = async (options: RequestOptions = {}) => {
    const { client, response } = send(options);
    client.end();
    const [, source] = await arrival();
    source
      .writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'max-age=60' })
      .flushHeaders();
    return { source, events: await response };
  };
  return { ...under, arrival, send, subscribe };
}

describe('Server-sent events', () => {
  it.each<RequestOptions>([{}, { headers: { accept: 'text/event-stream' } }, { method: 'POST' }])(
    'passes the head and each event immediately for %j',
    async (options) => {
      const { subscribe, metrics } = await start();
      const { source, events } = await subscribe(options);
      for (const event of ['data: 1\n\n', 'data: 2\n\n']) {
        source.write(event);
        expect(String(await once(events, 'data'))).toBe(event);
      }
      expect(metrics.counts.get('http_stream_bytes_total events out')).toBe(18);
      events.destroy();
      await once(source, 'close');
    },
  );

  it('may use all connections of clients, and leave those to the origin to other requests', async () => {
    const { subscribe } = await start({
      options: { maxConnections: 3 },
      originOptions: { connections: 1, passConnections: 0 },
    });
    const all = [await subscribe(), await subscribe(), await subscribe()];
    expect(all.map(({ events }) => events.statusCode)).toEqual([200, 200, 200]);
  });

  it('are cut after the same pause as other bodies', async () => {
    const { subscribe, send, arrival, metrics } = await start({ originOptions: { bodyTimeoutMs: 200 } });
    const { events } = await subscribe();
    const cut = expect(text(events)).rejects.toThrow('aborted');
    send({ path: '/stalled' });
    (await arrival())[1].write('a');
    await expect.poll(() => metrics.counts.get('edge_cut_total ORIGIN_TIMEOUT')).toBe(2);
    await cut;
  });
});

describe('Uploads', () => {
  it('get 413 above the limit, with or without Content-Length', async () => {
    const { send, arrival } = await start({ options: { maxBodyBytes: 4 } });
    expect((await send({ method: 'PUT', headers: { 'content-length': 5 } }).response).statusCode).toBe(413);
    const { client, response } = send({ method: 'PUT' });
    client.write('1234');
    const [body] = await arrival();
    client.end('5');
    await expect(text(body)).rejects.toThrow('aborted');
    expect((await response).statusCode).toBe(413);
  });

  it('may take any time while they make progress', async () => {
    const clock = new StepClock();
    const { send, arrival, metrics } = await start({ deps: { clock } });
    const { client, response } = send({ method: 'PUT' });
    void arrival().then(([body]) => body.resume());
    let sent = 0;
    for (const bytes of [65_536, 65_536, 65_536, 1]) {
      client.write(Buffer.alloc(bytes));
      sent += bytes;
      await expect.poll(() => metrics.counts.get('http_stream_bytes_total uploads in')).toBe(sent);
      await clock.advance(240_000);
    }
    expect((await response).statusCode).toBe(408);
  });

  it('can be completed after an early response', async () => {
    const { port, arrival } = await start();
    const client = connect(port, '127.0.0.1');
    const rest = Buffer.alloc(2_000_000);
    client.write(`PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: ${rest.length + 1}\r\n\r\na`);
    (await arrival())[1].writeHead(401).end();
    await once(client, 'readable');
    client.write(rest);
    client.write('OPTIONS * HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n');
    expect(await text(client)).toMatch(/^HTTP\/1.1 401 .*HTTP\/1.1 200 /s);
  });

  it.each(['stream', 'session'] as const)(
    'do not look complete if the HTTP/2 %s breaks off',
    async (part) => {
      const { edge, arrival } = await start();
      const { port } = await listenOn(edge, ONE);
      const session = connectHttp2(`https://127.0.0.1:${port}`, { rejectUnauthorized: false }).on(
        'error',
        ignore,
      );
      const stream = session.request({ ':method': 'PUT' }, { waitForTrailers: true }).on('error', ignore);
      stream.on('wantTrailers', ignore).write('half');
      const [body] = await arrival();
      ({ stream, session })[part].destroy();
      await expect(text(body)).rejects.toThrow('aborted');
    },
  );
});
