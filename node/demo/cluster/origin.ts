import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { parentPort, workerData } from 'node:worker_threads';
import * as Comlink from 'comlink';
import nodeEndpoint from 'comlink/dist/esm/node-adapter.mjs';
import { startThread, type Thread } from '../../../forecasting/workers/thread.ts';
import { PresageError } from '../../../protocol/errors.ts';
import { type Random, seededRandom } from '../../../protocol/ports/random.ts';
import { bodyOf, type DemoFile, etagOf } from '../load/content.ts';

/** Simulated latency and bandwidth of the origin, in real time. */
export interface OriginPace {
  /** Range of the uniformly distributed time to first byte, ms. */
  readonly latencyMs: readonly [min: number, max: number];
  /** Bytes per second, for each response. */
  readonly bandwidth: number;
}

export const ORIGIN_PACE: OriginPace = { latencyMs: [80, 150], bandwidth: 12_500_000 };

/** Totals since the origin started. */
export interface OriginCounts {
  readonly requests: number;
  /** Bytes of bodies. */
  readonly bytes: number;
}

export interface OriginOptions {
  readonly pace: OriginPace;
  readonly files: readonly DemoFile[];
  readonly seed: number;
}

/** Heap of the origin's thread, MiB. */
const HEAP_MB = 512;

/** Starts an origin in a thread of its own, so that it does not delay the clients. */
export const startOrigin = (options: OriginOptions): Thread<Origin> =>
  startThread<Origin>(import.meta.url, './origin', { heapMb: HEAP_MB, data: options });

/** Bodies are throttled in pieces of this size. */
const PIECE_BYTES = 128 * 1024;

/**
 * The demo's origin: an HTTP server that is as slow as one on another continent. Bodies are generated from path and
 * version. Dates in its headers are real time, not demand time.
 */
export class Origin {
  readonly #files = new Map<string, { file: DemoFile; version: number; modifiedAt: number }>();
  readonly #server: Server;
  readonly #pace: OriginPace;
  readonly #random: Random;
  #counts = { requests: 0, bytes: 0 };

  constructor({ pace, files, seed }: OriginOptions) {
    this.#pace = pace;
    this.#random = seededRandom(seed);
    for (const file of files) {
      this.#files.set(file.path, { file, version: 1, modifiedAt: Date.now() - 86_400_000 });
    }
    this.#server = createServer((request, response) => {
      this.#respond(request, response).catch(() => response.destroy());
    });
    this.#server.keepAliveTimeout = 60_000;
  }

  /** Listens on a free port and returns it. */
  async listen(host: string): Promise<number> {
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(0, host, resolve);
    });
    return (this.#server.address() as AddressInfo).port;
  }

  /** Changes the content of a file and returns its new version. Throws `RESOURCE_UNKNOWN`. */
  change(path: string): number {
    const entry = this.#files.get(path);
    if (entry === undefined) throw new PresageError('RESOURCE_UNKNOWN', `the demo's origin has no ${path}`);
    entry.version += 1;
    entry.modifiedAt = Date.now();
    return entry.version;
  }

  counts(): OriginCounts {
    return { ...this.#counts };
  }

  async #respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    this.#counts.requests += 1;
    const [min, max] = this.#pace.latencyMs;
    await delay(min + (max - min) * this.#random.float());
    const entry = this.#files.get(request.url ?? '');
    if (entry === undefined || (request.method !== 'GET' && request.method !== 'HEAD')) {
      response.writeHead(entry === undefined ? 404 : 405, { 'cache-control': 'no-store' }).end();
      return;
    }
    const { file, version } = entry;
    const etag = etagOf(file.path, version);
    const fields = {
      etag,
      'cache-control': `public, max-age=${file.maxAgeS}`,
      'last-modified': new Date(entry.modifiedAt).toUTCString(),
      'surrogate-key': file.tags.join(' '),
    };
    if (request.headers['if-none-match']?.includes(etag)) {
      response.writeHead(304, fields).end();
      return;
    }
    response.writeHead(200, { ...fields, 'content-type': file.type, 'content-length': file.size });
    if (request.method === 'HEAD') {
      response.end();
      return;
    }
    await this.#send(response, bodyOf(file, version));
  }

  async #send(response: ServerResponse, body: Buffer): Promise<void> {
    for (let at = 0; at < body.length; at += PIECE_BYTES) {
      const piece = body.subarray(at, at + PIECE_BYTES);
      await delay((piece.length / this.#pace.bandwidth) * 1000);
      if (response.destroyed) return;
      this.#counts.bytes += piece.length;
      if (!response.write(piece)) {
        await new Promise<void>((resolve) => {
          response.once('drain', resolve);
          response.once('close', resolve);
        });
      }
    }
    response.end();
  }
}

const delay = (ms: number): Promise<void> =>
  ms < 1 ? Promise.resolve() : new Promise((resolve) => setTimeout(resolve, ms));

if (parentPort !== null) Comlink.expose(new Origin(workerData as OriginOptions), nodeEndpoint(parentPort));
