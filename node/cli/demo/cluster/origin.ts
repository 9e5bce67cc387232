import { once } from 'node:events';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as delay } from 'node:timers/promises';
import { workerData } from 'node:worker_threads';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { type Random, seededRandom } from '../../../../protocol/core/ports/random.ts';
import type { Thread } from '../../../../protocol/core/ports/threads.ts';
import { exposeThread, startThread } from '../../../platform/threads.ts';
import { bodyOf, type DemoFile, etagOf, SEGMENT_MS } from '../load/content.ts';

/** Simulated latency and bandwidth of the origin, in real time. */
export interface DemoOriginPace {
  /** Range of the uniformly distributed time to first byte, ms. */
  readonly latencyMs: readonly [min: number, max: number];
  /** Bytes per second, for each response. */
  readonly bandwidth: number;
}

export const ORIGIN_PACE: DemoOriginPace = { latencyMs: [80, 150], bandwidth: 12_500_000 };

/** A request to the origin. `from` and `to` are real Unix ms. */
export interface OriginFetch {
  readonly path: string;
  readonly from: number;
  readonly to: number;
  /** Bytes of the body. */
  readonly bytes: number;
}

export interface DemoOriginOptions {
  readonly pace: DemoOriginPace;
  readonly files: readonly DemoFile[];
  readonly seed: number;
}

/** Heap of the origin's thread, MiB. */
const HEAP_MB = 512;

/** Starts an origin in a thread of its own, so that it does not delay the clients. */
export const startOrigin = (options: DemoOriginOptions): Thread<Origin> =>
  startThread<Origin>(import.meta.url, './origin', { heapMb: HEAP_MB, data: options });

/**
 * The demo's origin: an HTTP server that is as slow as one on another continent. Bodies are generated from path and
 * version. Dates in its headers are real time, not demand time.
 */
export class Origin {
  readonly #files = new Map<string, { file: DemoFile; version: number }>();
  readonly #server: Server;
  readonly #pace: DemoOriginPace;
  readonly #random: Random;
  readonly #fetches: OriginFetch[] = [];
  /** Returns the demand time since the load began, ms. */
  #elapsedMs = () => 0;

  constructor({ pace, files, seed }: DemoOriginOptions) {
    this.#pace = pace;
    this.#random = seededRandom(seed);
    for (const file of files) {
      this.#files.set(file.path, { file, version: 1 });
    }
    this.#server = createServer((request, response) => {
      const from = Date.now();
      this.#respond(request, response).then(
        (bytes) => this.#fetches.push({ path: request.url ?? '', from, to: Date.now(), bytes }),
        () => response.destroy(),
      );
    });
    this.#server.keepAliveTimeout = 60_000;
  }

  /** Listens on a free port and returns it. */
  async listen(host: string): Promise<number> {
    await once(this.#server.listen(0, host), 'listening');
    return (this.#server.address() as AddressInfo).port;
  }

  /** Changes the content of a file and returns its new version. Throws `RESOURCE_UNKNOWN`. */
  change(path: string): number {
    const entry = this.#files.get(path);
    if (entry === undefined) throw new PresageError('RESOURCE_UNKNOWN', `the demo's origin has no ${path}`);
    entry.version += 1;
    return entry.version;
  }

  /** Starts the clock by which files are published. */
  begin(speed: number): void {
    const began = Date.now();
    this.#elapsedMs = () => speed * (Date.now() - began);
  }

  fetches(): readonly OriginFetch[] {
    return this.#fetches;
  }

  /** Sends a response, and returns the size of its body. */
  async #respond(request: IncomingMessage, response: ServerResponse): Promise<number> {
    const [min, max] = this.#pace.latencyMs;
    await delay(min + (max - min) * this.#random.float());
    const entry = this.#files.get(request.url ?? '');
    const ageMs = this.#elapsedMs() - (entry?.file.publishedMs ?? 0);
    if (entry === undefined || ageMs < 0) {
      response.writeHead(404, { 'cache-control': 'no-store' }).end();
      return 0;
    }
    const { file } = entry;
    const version = file.isPlaylist ? 1 + Math.floor(ageMs / SEGMENT_MS) : entry.version;
    const etag = etagOf(file.path, version);
    const fields = {
      etag,
      'cache-control': `public, max-age=${file.maxAgeS}`,
      'surrogate-key': file.tags.join(' '),
    };
    if (request.headers['if-none-match']?.includes(etag)) {
      response.writeHead(304, fields).end();
      return 0;
    }
    const body = bodyOf(file, version);
    response
      .writeHead(200, { ...fields, 'content-type': file.type, 'content-length': body.length })
      .flushHeaders();
    await delay((1000 * body.length) / this.#pace.bandwidth);
    response.end(body);
    return body.length;
  }
}

exposeThread(() => new Origin(workerData as DemoOriginOptions));
