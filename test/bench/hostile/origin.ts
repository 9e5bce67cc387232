import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

/** The origin of the hostile benchmark, as a child process. Replies to each message with its work for the attacker. */

export interface OriginWork {
  readonly requests: number;
  readonly bytes: number;
  /** Requests that are still in progress. */
  readonly open: number;
}

export const PAGE = 'presage '.repeat(1_280);
const FRESH = { 'cache-control': 'max-age=86400' };
const SLICEABLE = { ...FRESH, etag: '"1"', 'accept-ranges': 'bytes' };
const LARGE_BYTES = 64 << 20;
const PIECE = Buffer.alloc(256 << 10);
const work = { requests: 0, bytes: 0, open: 0 };

/** Sends 64 MiB, or a range of them, at 32 MiB/s. */
async function sendLarge(response: ServerResponse, fields: object, range = ''): Promise<void> {
  const [first = 0, last = LARGE_BYTES - 1] = range.match(/\d+/g)?.map(Number) ?? [];
  if (range) response.setHeader('content-range', `bytes ${first}-${last}/${LARGE_BYTES}`);
  response.writeHead(range ? 206 : 200, { ...fields, 'content-length': last + 1 - first });
  for (let at = first; at <= last && !response.destroyed; at += PIECE.length) {
    const piece = PIECE.subarray(0, last + 1 - at);
    work.bytes += piece.length;
    await Promise.all([sleep(8), new Promise((written) => response.write(piece, written))]);
  }
  response.end();
}

const server = createServer(({ url = '', headers, rawHeaders }, response) => {
  if (url.startsWith('/page')) {
    const isSteered = rawHeaders.includes('evil') || headers['x-forwarded-proto'] !== process.argv[2];
    response.writeHead(200, FRESH).end(isSteered ? 'evil' : PAGE);
    return;
  }
  work.requests += 1;
  work.open += 1;
  response.once('close', () => work.open--);
  const reply = (status: number, fields: Record<string, string>, body: string) => {
    work.bytes += body.length;
    response.writeHead(status, fields).end(body);
  };
  if (url.startsWith('/search')) setTimeout(reply, 2_000, 200, { 'cache-control': 'no-store' }, '');
  else if (url.startsWith('/large')) void sendLarge(response, FRESH, headers.range);
  else if (url.startsWith('/video')) void sendLarge(response, SLICEABLE, headers.range);
  else reply(200, { ...FRESH, ...(url.startsWith('/vary/') && { vary: url.slice(6) }) }, 'hello world');
});

if (import.meta.main) {
  server.listen(0, '127.0.0.1', () => process.send?.((server.address() as AddressInfo).port));
  process.on('disconnect', () => process.exit());
  process.on('message', () => {
    process.send?.(work);
    work.requests = work.bytes = 0;
  });
}
