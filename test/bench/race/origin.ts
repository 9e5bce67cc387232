import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { hash32 } from '../../../protocol/core/math/rendezvous.ts';
import { playlistAt } from './loads/events.ts';
import { bodyOf, type File, type Load, versionOf } from './loads/load.ts';
import type { Network } from './network/network.ts';
import { siteOf } from './network/ports.ts';
import { ORIGIN, THINK_MS } from './worlds.ts';

const WEEK_S = 604_800;
/** The default of nginx. */
export const KEEP_ALIVE_MS = 75_000;

/** A request that reached the origin. */
export interface Fetch {
  readonly path: string;
  /** Site that sent it. */
  readonly site: number;
  /** Time of its arrival, ms. */
  readonly at: number;
  /** Size of the response's body. */
  readonly bytes: number;
}

/** Starts the origin of one contender, and returns its growing log, with the times of `performance.now`. */
export async function startOrigin(
  network: Network,
  port: number,
  { files }: Load,
  loadTime = () => 0,
): Promise<Fetch[]> {
  const fetches: Fetch[] = [];
  const server = createServer({ keepAliveTimeout: KEEP_ALIVE_MS }, async (request, response) => {
    const at = performance.now();
    const path = request.url ?? '';
    const site = siteOf(request.socket.remoteAddress ?? '');
    await sleep(THINK_MS);
    const file = files.get(path);
    const current = file?.segments ? { ...file, text: playlistAt(file.segments, loadTime()) } : file;
    fetches.push({ path, site, at, bytes: respond(path, current, request, response) });
  });
  // Without a host, Node creates the socket before `listen` returns.
  network.at(ORIGIN, () => server.listen(port));
  await once(server, 'listening');
  return fetches;
}

function respond(
  path: string,
  file: File | undefined,
  request: IncomingMessage,
  response: ServerResponse,
): number {
  if (!file) {
    response.writeHead(404).end();
    return 0;
  }
  const version = versionOf(path, file, Date.now());
  const etag = `"${hash32(file.text ?? path)}-${version}"`;
  const { type = 'application/octet-stream', lifetimeS = WEEK_S } = file;
  const cacheControl = `public, max-age=${lifetimeS}`;
  return sendFile({ body: bodyOf(path, file, version), type, etag, cacheControl }, request, response);
}

/** Responds like a static web server, and returns the size of the body. */
export function sendFile(
  {
    body: whole,
    type,
    etag,
    cacheControl,
  }: { body: Buffer; type: string; etag: string; cacheControl: string },
  { method, headers }: IncomingMessage,
  response: ServerResponse,
): number {
  // With its own Connection field, Node sends no Keep-Alive hint, and neither does nginx.
  response.setHeader('connection', 'keep-alive');
  response.setHeader('etag', etag).setHeader('cache-control', cacheControl);
  if (headers['if-none-match'] === etag) {
    response.writeHead(304).end();
    return 0;
  }
  const [, first, last] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
  const body = first ? whole.subarray(Number(first), last ? Number(last) + 1 : undefined) : whole;
  if (first)
    response.setHeader('content-range', `bytes ${first}-${Number(first) + body.length - 1}/${whole.length}`);
  response.setHeader('content-type', type);
  response
    .writeHead(first ? 206 : 200, { 'accept-ranges': 'bytes', 'content-length': body.length })
    .end(body);
  return method === 'HEAD' ? 0 : body.length;
}
