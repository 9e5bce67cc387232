import type { IncomingMessage, ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';

export const SECRET = 'only for Alice';
export const SESSION = 'session=cookie-of-alice';
const TOKEN = { authorization: 'Bearer alice' };
const FILM_BYTES = 9 << 20;

/** Sends a request for one page. */
export type Visit = (headers?: Record<string, string>) => Promise<unknown>;

interface Leak {
  respond(request: IncomingMessage, response: ServerResponse): unknown;
  /** Leaves something of Alice in the store of 0.4.0. */
  cause(visit: Visit): Promise<unknown>;
}

/** The ways in which 0.4.0 shared what belongs to a member, by path. */
export const TOKEN_LEAKS: Readonly<Record<string, Leak>> = {
  '/renewed': {
    respond: ({ headers }, response) =>
      response
        .writeHead(headers['if-none-match'] ? 304 : 200, {
          etag: '"1"',
          'cache-control': 'public, max-age=3600',
          // A public 200 is shared with all its headers, so only the 304 has one for Alice.
          ...(headers.authorization && headers['if-none-match'] && { 'x-token': SECRET }),
        })
        .end('list'),
    async cause(visit) {
      await visit();
      await sleep(100);
      await visit({ ...TOKEN, 'cache-control': 'no-cache' });
    },
  },
  '/me': {
    respond: ({ headers }, response) =>
      headers.authorization
        ? response.writeHead(200, { 'cache-control': 'max-age=3600, must-revalidate' }).end(SECRET)
        : response.writeHead(401).end(),
    cause: (visit) => visit(TOKEN),
  },
  '/vendor': {
    respond: ({ headers }, response) =>
      response
        .writeHead(200, { 'cache-control': 'max-age=3600', 'cloudflare-cdn-cache-control': 'no-store' })
        .end(headers.from && SECRET),
    cause: (visit) => visit({ from: 'alice@example.org' }),
  },
  '/film': {
    respond({ headers }, response) {
      const [, first = 0, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
      const [start, end] = [Number(first), last ? Number(last) + 1 : FILM_BYTES];
      response.writeHead(headers.range ? 206 : 200, {
        etag: '"1"',
        'accept-ranges': 'bytes',
        'cache-control': 'max-age=3600, must-revalidate',
        'content-length': end - start,
        ...(headers.range && { 'content-range': `bytes ${start}-${end - 1}/${FILM_BYTES}` }),
      });
      response.end(Buffer.alloc(end - start, headers.authorization ? SECRET : '.'));
    },
    async cause(visit) {
      await visit({ range: 'bytes=0-99999' });
      await sleep(100);
      await visit({ ...TOKEN, range: 'bytes=6000000-' });
    },
  },
  '/varied': {
    respond: ({ headers }, response) =>
      response
        .writeHead(200, { 'cache-control': 'max-age=3600', vary: 'Cookie' })
        .end(headers.cookie && SECRET),
    cause: (visit) => visit({ cookie: SESSION }),
  },
};
