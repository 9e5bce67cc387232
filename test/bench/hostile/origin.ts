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
const LARGE_BYTES = 64 << 20;
const PIECE = Buffer.alloc(256 << 10);
const work = { requests: 0, bytes: 0, open: 0 };

/** Sends 64 MiB at 32 MiB/s. */
async function sendLarge(response: ServerResponse): Promise<void> {
  response.writeHead(200, { ...FRESH, 'content-length': LARGE_BYTES });
  for (let sent = 0; sent < LARGE_BYTES && !response.destroyed; sent += PIECE.length) {
    work.bytes += PIECE.length;
    await Promise.all([sleep(8), new Promise((written) => response.write(PIECE, written))]);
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
  else if (headers.range) reply(206, { ...FRESH, 'content-range': `bytes 0-0/${LARGE_BYTES}` }, '\0');
  else if (url.startsWith('/large')) void sendLarge(response);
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
