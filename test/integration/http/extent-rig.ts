import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, fdatasyncSync, openSync, readdirSync, writeSync } from 'node:fs';
import { request as askPlain, type IncomingMessage } from 'node:http';
import { connect } from 'node:http2';
import { request as askSecure } from 'node:https';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { expect } from 'vitest';
import { libcFunction } from '../../../node/platform/libc.ts';
import { isCached } from '../../../node/platform/page-cache.ts';
import { HEADER_BYTES } from '../../../node/storage/blobs/format.ts';
import { blobHashOf, CHUNK_BYTES, chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { type EdgeUnderTest, startEdge } from '../../support/edge-under-test.ts';
import { listenOn } from '../../support/listen.ts';
import { ONE } from './certificates.ts';
import { type OriginUnderTest, startOrigin } from './origin.ts';

export const CONNECTIONS = ['plain', 'TLS', 'HTTP/2', "Node's server"] as const;
export type Connection = (typeof CONNECTIONS)[number];

const POSIX_FADV_DONTNEED = 4;
const fadvise = await libcFunction('int posix_fadvise(int, long, long, int)');
const NOISE = randomBytes(12 * CHUNK_BYTES);

/** A file of the origin. No two have the same bytes. */
export interface File {
  readonly path: string;
  readonly body: Buffer;
}

/** An edge with a plain and a TLS listener, before an origin of large files. */
export class ExtentRig {
  readonly under: EdgeUnderTest;
  readonly #origin: OriginUnderTest;
  readonly #securePort: number;
  #serial = 0;

  private constructor(origin: OriginUnderTest, under: EdgeUnderTest, securePort: number) {
    this.#origin = origin;
    this.under = under;
    this.#securePort = securePort;
  }

  static async start(threads: number): Promise<ExtentRig> {
    const origin = await startOrigin(({ url = '' }, response) => {
      const [, start = 0, size = 0] = url.split('/').map(Number);
      response.writeHead(200, { 'cache-control': 'max-age=600', 'content-length': size });
      response.end(NOISE.subarray(start, start + size));
    });
    const under = await startEdge({ origin: origin.url, threads });
    return new ExtentRig(origin, under, (await listenOn(under.edge, ONE)).port);
  }

  /** Returns a new file once it is stored for a kind of connection. */
  async stored(connection: Connection, size: number): Promise<File> {
    const start = ++this.#serial;
    const file = { path: `/${start}/${size}`, body: NOISE.subarray(start, start + size) };
    const hash = this.hashOf(file);
    const isStored = () =>
      [...this.under.index.replicas.values()].flat().some(({ content }) => content === hash);
    await this.get(connection, file);
    await expect.poll(isStored, { interval: 5 }).toBe(true);
    return file;
  }

  /** Resolves with the head, and leaves the body unread. */
  async open(
    connection: Connection,
    { path }: File,
    headers: Record<string, string> = {},
  ): Promise<Readable> {
    if (connection === 'HTTP/2') {
      const session = connect(`https://127.0.0.1:${this.#securePort}`, { rejectUnauthorized: false });
      const stream = session.request({ ':path': path, ...headers }).once('close', () => session.destroy());
      await once(stream, 'response');
      return stream;
    }
    const options = {
      host: '127.0.0.1',
      port: connection === 'TLS' ? this.#securePort : this.under.port,
      path,
      agent: false,
      rejectUnauthorized: false,
      headers: { connection: connection === "Node's server" ? 'close' : 'keep-alive', ...headers },
    };
    const request = (connection === 'TLS' ? askSecure : askPlain)(options).end();
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    return response.once('end', () => request.destroy());
  }

  async get(connection: Connection, file: File, headers?: Record<string, string>): Promise<Buffer> {
    return Buffer.concat(await (await this.open(connection, file, headers)).toArray());
  }

  hashOf({ body }: File) {
    const chunks = Array.from({ length: Math.ceil(body.length / CHUNK_BYTES) }, (_, index) =>
      chunkHashOf(body.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES)),
    );
    return blobHashOf(body.length, chunks);
  }

  pathOf(file: File): string {
    const hash = this.hashOf(file);
    const shard = join(this.under.directory, hash.slice(0, 2));
    return join(shard, readdirSync(shard).find((name) => name.startsWith(hash)) ?? '');
  }

  /** Inverts the last byte of a stored body. */
  damage(file: File): void {
    const at = file.body.length - 1;
    this.#with(file, (fd) => writeSync(fd, Buffer.of(~file.body.readUInt8(at)), 0, 1, HEADER_BYTES + at));
  }

  /** Removes the pages of a stored body from the page cache, unless a socket refers to them. Returns whether any has left. */
  cool(file: File): boolean {
    return this.#with(file, (fd) => {
      fdatasyncSync(fd);
      fadvise?.(fd, 0, 0, POSIX_FADV_DONTNEED);
      return !isCached(fd, HEADER_BYTES, file.body.length);
    });
  }

  #with<T>(file: File, use: (fd: number) => T): T {
    const fd = openSync(this.pathOf(file), 'r+');
    const result = use(fd);
    closeSync(fd);
    return result;
  }

  async close(): Promise<void> {
    await this.under.close();
    await this.#origin.close();
  }
}
