import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { bodyOf, EVENTS } from './content.ts';
import type { OriginSpeed } from './crowd.ts';

// The origin of a crowd, in a process of its own. Its argument is an `OriginSpeed`, and it sends its port to its parent.

/** Time for which a stream of events stays open. */
const STREAM_MS = 8_000;

const { delayMs, workers = Number.POSITIVE_INFINITY }: OriginSpeed = JSON.parse(process.argv[2] ?? '');
const waiting: (() => void)[] = [];
let working = 0;

function respond({ url = '', headers }: IncomingMessage, response: ServerResponse): void {
  if (url.startsWith('/events/')) {
    const fields = {
      'content-type': 'text/event-stream',
      'cache-control': 'no-store',
      'x-accel-buffering': 'no',
    };
    response.writeHead(200, fields).write(EVENTS[0]);
    setTimeout(() => response.end(EVENTS[1]), STREAM_MS);
    return;
  }
  const whole = bodyOf(url);
  const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
  const start = Number(first ?? 0);
  const body = whole.subarray(start, last ? Number(last) + 1 : undefined);
  response.writeHead(first ? 206 : 200, {
    'cache-control': url.startsWith('/files/') ? 'public, max-age=86400' : 'private, no-store',
    'content-type': 'application/octet-stream',
    'content-length': body.length,
    'accept-ranges': 'bytes',
    etag: `"${url}"`,
    ...(first && { 'content-range': `bytes ${start}-${start + body.length - 1}/${whole.length}` }),
  });
  response.end(body);
}

function work(): void {
  const job = working < workers ? waiting.shift() : undefined;
  if (!job) return;
  working += 1;
  setTimeout(() => {
    job();
    working -= 1;
    work();
  }, delayMs);
}

const server = createServer(
  { keepAliveTimeout: 0, headersTimeout: 0, requestTimeout: 0 },
  (request, response) =>
    request.resume().once('end', () => {
      waiting.push(() => respond(request, response));
      work();
    }),
);
server.listen({ port: 0, host: '127.0.0.1', backlog: 4_096 }, () =>
  process.send?.((server.address() as AddressInfo).port),
);
process.on('disconnect', () => process.exit());
