import { once } from 'node:events';
import { createServer as createHttpServer, type RequestListener } from 'node:http';
import { connect, createServer } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished } from 'vitest';
import { connectPaced } from '../../../node/http/http1/paced-parser.ts';
import { startInTurn } from '../../../node/http/http1/pipelining.ts';
import { startEdge } from '../../support/edge-under-test.ts';
import { freePort } from '../../support/ports.ts';

/** Sends bytes to Node's server, and returns all that it sends back. */
async function exchange(sent: string, listener: RequestListener): Promise<string> {
  const http = createHttpServer(listener);
  const server = createServer({ noDelay: true }, (socket) => connectPaced(http, socket));
  onTestFinished(() => void server.close());
  const port = await freePort();
  await once(server.listen(port, '127.0.0.1'), 'listening');
  const socket = connect(port, '127.0.0.1');
  socket.write(`${sent}GET /last HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n`);
  return text(socket);
}

describe("Node's server", () => {
  it('parses few pipelined requests ahead, and answers all in order', async () => {
    const paths = Array.from({ length: 5_000 }, (_, at) => `/${at}`);
    let [waiting, most] = [0, 0];
    const sent = paths.map((path) => `PUT ${path} HTTP/1.1\r\nHost: a\r\n\r\n`).join('');
    const received = await exchange(sent, ({ url }, response) => {
      most = Math.max(most, ++waiting);
      const start = () =>
        setImmediate(() => {
          waiting -= 1;
          response.end(`<${url}>`);
        });
      if (response.socket) start();
      else startInTurn(response, start);
    });
    expect(received.match(/(?<=<)[^>]+/g)).toEqual([...paths, '/last']);
    expect(most).toBeLessThanOrEqual(64);
  });

  it('gets the whole of a body that is full of empty lines', async () => {
    const body = Array.from({ length: 50_000 }, (_, at) => `${at}\r\n\r\n`).join('');
    const sent = `PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
    const received = await exchange(sent, (request, response) =>
      setImmediate(async () => response.end(`<${(await text(request)) === body}>`)),
    );
    expect(received.match(/<\w+>/g)).toEqual(['<true>', '<false>']);
  });
});

it.each([0, 1])(
  'sends the bytes behind an upgrade once and in order, with %i HTTP threads',
  async (threads) => {
    const received = Promise.withResolvers<string>();
    const origin = createHttpServer().on('upgrade', (_, socket, early) => {
      socket.write('HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n');
      let bytes = String(early);
      socket.on('data', (piece) => {
        bytes += piece;
        if (!bytes.endsWith('.')) return;
        received.resolve(bytes);
        socket.destroy();
      });
    });
    const port = await freePort();
    await once(origin.listen(port, '127.0.0.1'), 'listening');
    const under = await startEdge({ origin: `http://127.0.0.1:${port}`, threads });
    onTestFinished(() => under.close().then(() => void origin.close()));
    const sent = `${Array.from({ length: 100 }, (_, at) => `${at}\r\n\r\n`).join('')}.`;
    const client = connect(under.port, '127.0.0.1').on('error', () => undefined);
    client
      .resume()
      .write(`GET / HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n${sent}`);
    expect(await received.promise).toBe(sent);
  },
);
