import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { freePort } from '../../support/ports.ts';

export interface Seen {
  readonly method: string;
  readonly url: string;
  readonly headers: IncomingMessage['headers'];
  readonly body: string;
}
export type Handler = (
  request: IncomingMessage,
  response: ServerResponse,
  seen: Seen,
) => void | Promise<void>;

export interface OriginUnderTest {
  readonly url: string;
  readonly seen: Seen[];
  /** The request handler, which a test may replace. */
  handler: Handler;
  /** Closes idle connections so that none is reused. */
  rest(): void;
  close(): Promise<void>;
}

/** Starts a real origin server that records its requests. */
export async function startOrigin(handler: Handler): Promise<OriginUnderTest> {
  const seen: Seen[] = [];
  const server = createServer(async (request, response) => {
    const parts: Buffer[] = [];
    try {
      for await (const part of request) parts.push(part as Buffer);
    } catch {
      // The client disconnected during the request.
      return;
    }
    const entry = {
      method: request.method ?? '',
      url: request.url ?? '',
      headers: request.headers,
      body: Buffer.concat(parts).toString(),
    };
    seen.push(entry);
    await origin.handler(request, response, entry);
  });
  await once(server.listen(await freePort(), '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  const origin: OriginUnderTest = {
    url: `http://127.0.0.1:${port}`,
    seen,
    handler,
    rest: () => server.closeIdleConnections(),
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        server.closeAllConnections();
      }),
  };
  return origin;
}

/**
 * Sends raw bytes and returns everything received until the connection closes or is idle for `quietMs`. Waits up to
 * `firstMs` for the first byte.
 */
export function rawExchange(port: number, text: string, quietMs = 300, firstMs = 20_000): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect(port, '127.0.0.1', () => socket.write(text, 'latin1'));
    let received = '';
    let timer = setTimeout(() => socket.destroy(), firstMs);
    /** After a stall of the process, the server needs some event loop turns to respond before it counts as idle. */
    const quiet = async (length: number) => {
      for (let turn = 0; turn < 50; turn += 1) await new Promise((next) => setImmediate(next));
      if (received.length === length) socket.destroy();
    };
    socket.setEncoding('latin1');
    socket.on('data', (data: string) => {
      received += data;
      clearTimeout(timer);
      timer = setTimeout(quiet, quietMs, received.length);
    });
    socket.on('error', (error: NodeJS.ErrnoException) =>
      error.code === 'ECONNRESET' ? resolve(received) : reject(error),
    );
    socket.on('close', () => {
      clearTimeout(timer);
      resolve(received);
    });
  });
}
