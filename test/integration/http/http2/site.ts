import { PassThrough } from 'node:stream';
import { NodeServer } from '../../../../node/http/http1/node-server.ts';
import { FastPath } from '../../../../node/http/listeners/fast-path.ts';
import type { HttpRequest, HttpResponse } from '../../../../node/http/messages/messages.ts';
import { PreparedResponse } from '../../../../node/http/messages/prepared-response.ts';
import { SetMemory } from '../../../support/memory.ts';
import { CountingMetrics, StepClock } from '../../../support/step-clock.ts';

export const IDLE_MS = 60_000;
export const FRONT = '203.0.113.80';

/** Returns the body of `/hit/SIZE` or `/miss/SIZE`. */
export const bodyOf = (path: string): Buffer =>
  Buffer.alloc(Number(/^\/\w+\/(\d{1,7})$/.exec(path)?.[1] ?? 5), `${path} `);

/** The fast and the slow path in front of a small site. `/echo` returns the request body, and `/never` does not respond. */
export class Site {
  readonly clock = new StepClock();
  readonly metrics = new CountingMetrics();
  readonly fastPath: FastPath;
  readonly slowPath: NodeServer;
  /** The requests that have reached the slow path. */
  readonly passed: HttpRequest[] = [];
  /** Number of those whose response is still open. */
  open = 0;

  constructor(memoryBytes = 2 ** 29) {
    const { clock, metrics } = this;
    const refused = (code: string) => metrics.count(code);
    const memory = new SetMemory();
    this.slowPath = new NodeServer(IDLE_MS, { clock, metrics, memory, refused, handle: this.#handle });
    this.fastPath = new FastPath(IDLE_MS, {
      clock,
      metrics,
      refused,
      memory,
      memoryBytes,
      slowPath: this.slowPath,
      isFront: (address) => address === FRONT,
      receive: (request) => {
        return request.url.startsWith('/hit')
          ? new PreparedResponse(200, [], bodyOf(request.url))
          : undefined;
      },
    });
  }

  readonly #handle = (message: HttpRequest, response: HttpResponse): void => {
    this.passed.push(message);
    this.open++;
    response.once('close', () => this.open--);
    if (message.url === '/never') return;
    response.writeHead(200, []);
    if (message.url !== '/echo' || !message.pipe) {
      response.end(bodyOf(message.url ?? ''));
      return;
    }
    response.addTrailers({ 'grpc-status': '0' });
    message
      .pipe(new PassThrough())
      .on('data', (bytes) => response.write(bytes))
      .on('end', () => response.end());
  };
}
