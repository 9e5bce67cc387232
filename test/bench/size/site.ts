import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { Agent, createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import type { Stock } from './prefill.ts';

export const HOST = 'files.example';
const ORIGIN_MS = 50;
const SMALL_BYTES = 1_000;
const NOISE = randomBytes(200_000);
/** Number of small files that share a surrogate key. */
const TAGGED = 10;

/** All have the same length, so that one stored file can be the pattern for the others. */
export const pathOf = (file: number): string => `/small/${String(file).padStart(9, '0')}`;
export const tagOf = (path: string): string => path.slice(0, -1);
export const pathsOfTag = (tag: string): string[] =>
  Array.from({ length: TAGGED }, (_, digit) => tag + digit);

export function bodyOf(path: string, version: number): Buffer {
  const body = Buffer.from(NOISE.subarray(0, path.startsWith('/large/') ? NOISE.length : SMALL_BYTES));
  body.write(`${path} ${version} `);
  return body;
}

/** Every second file, from `first` on. */
export const stockOf = (first: number, files: number): Stock => ({
  files,
  pathOf: (at) => pathOf(first + 2 * at),
  bodyOf: (path) => bodyOf(path, 1),
  tagOf,
});

/** A distant origin. A `PUT` makes a new version of a file. */
export async function startOrigin() {
  const versions = new Map<string, number>();
  const versionOf = (path: string) => versions.get(path) ?? 1;
  const change = (path: string) => void versions.set(path, versionOf(path) + 1);
  const server = createServer(({ url: path = '', method }, response) => {
    origin.requests += 1;
    if (method === 'PUT') {
      change(path);
      response.writeHead(204).end();
      return;
    }
    const body = bodyOf(path, versionOf(path));
    response.writeHead(200, {
      'content-type': 'application/octet-stream',
      'content-length': body.length,
      'cache-control': 'max-age=86400',
      'surrogate-key': tagOf(path),
      etag: `"${versionOf(path)}"`,
    });
    setTimeout(() => response.end(body), ORIGIN_MS);
  });
  server.keepAliveTimeout = 600_000;
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  const origin = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    requests: 0,
    versionOf,
    change,
  };
  return origin;
}
export type Origin = Awaited<ReturnType<typeof startOrigin>>;

const agent = new Agent({ keepAlive: true, timeout: 4_000 });
let clients = 0;

/** Sends a request from another client network each time. Throws if the status or the body is wrong. */
export async function send(url: string, path: string, method = 'GET') {
  clients = (clients + 1) % 60_000;
  const headers = { host: HOST, 'x-forwarded-for': `11.${clients >> 8}.${clients & 255}.1` };
  const [response] = await once(request(url + path, { agent, method, headers }).end(), 'response');
  const body = await buffer(response);
  const version = Number(response.headers.etag?.slice(1, -1));
  if (method === 'GET' ? !body.equals(bodyOf(path, version)) : response.statusCode !== 204)
    throw new Error(`${method} ${path}: wrong response, status ${response.statusCode}`);
  const status = String(response.headers['cache-status']);
  return { version, isHit: /; hit/i.test(status), isFromPeer: status.includes('detail=peer') };
}
