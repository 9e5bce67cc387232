import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { Readable } from 'node:stream';

const BLOCK_BYTES = 256 * 1024;
const NOISE = randomBytes(17 * BLOCK_BYTES);

export const pathOf = (size: number, id: number): string => `/${size}/${id}.bin`;

/** Yields a part of a file. No two blocks are equal, and none compresses. */
export function* bodyOf(path: string, start: number, end: number): Generator<Buffer> {
  for (let base = start - (start % BLOCK_BYTES); base < end; base += BLOCK_BYTES) {
    const label = Buffer.from(`${path} ${base}`.padEnd(48));
    const noise = NOISE.subarray(base % (16 * BLOCK_BYTES)).subarray(0, BLOCK_BYTES - label.length);
    for (const [at, piece] of [[base, label] as const, [base + label.length, noise] as const]) {
      const part = piece.subarray(Math.max(0, start - at), Math.max(0, end - at));
      if (part.length > 0) yield part;
    }
  }
}

/** Sends the file that `pathOf` has named, or a range of it. Returns its body. */
export function sendFile({ url = '', headers }: IncomingMessage, response: ServerResponse): Readable {
  const size = Number(url.split('/')[1]) || 0;
  const range = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '');
  const [start, end] = range ? [Number(range[1]), Math.min(size, Number(range[2] || size) + 1)] : [0, size];
  response.writeHead(range ? 206 : 200, {
    'cache-control': 'public, max-age=86400',
    etag: `"${url}"`,
    'accept-ranges': 'bytes',
    'content-type': 'application/octet-stream',
    'content-length': end - start,
    ...(range && { 'content-range': `bytes ${start}-${end - 1}/${size}` }),
  });
  const body = Readable.from(bodyOf(url, start, end), { objectMode: false });
  body.pipe(response);
  return body;
}

/** Serves files of any size, and their ranges. */
export class LargeOrigin {
  /** Bytes of all bodies so far. */
  bytes = 0;
  readonly #server = createServer((request, response) =>
    sendFile(request, response).on('data', ({ length }) => (this.bytes += length)),
  );

  /** Returns the URL. */
  async listen(): Promise<string> {
    this.#server.keepAliveTimeout = 0;
    await once(this.#server.listen({ port: 0, host: '127.0.0.1', backlog: 1024 }), 'listening');
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  close(): void {
    this.#server.close().closeAllConnections();
  }
}
