import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import { seededRandom } from '../../protocol/core/ports/random.ts';
import { scratch, startDaemon } from '../e2e/daemon.ts';
import { freePort } from '../support/ports.ts';
import { elapse } from '../support/real-time.ts';
import { SEED } from '../support/seed.ts';

// Many clients read, write and purge the same files, while a small store keeps evicting them. Every byte is checked.

const REQUESTS = 20_000;
const CLIENTS = 48;
/** Each size with its number of files, and the share of the requests that are for files up to that size. */
const SIZES = [
  { size: 30_000, upTo: 0.82, files: 1_000 },
  { size: 200_000, upTo: 0.92, files: 50 },
  { size: 900_000, upTo: 0.99, files: 30 },
  { size: 9_000_000, upTo: 1, files: 6 },
];
/** The origin gives each user a `private` file of their own, with the ETag of the anonymous one. */
const KINDS = ['long.bin', 'long.bin', 'text.js', 'short.bin', 'personal.bin'];
const NOISE = Buffer.from(randomBytes(4_500_000).toString('hex'));

const directory = scratch(afterAll);
const random = seededRandom(SEED);
const below = (limit: number) => Math.floor(random.float() * limit);
const versions = new Map<string, number>();

function anyPath(): string {
  const choice = random.float();
  const { size, files } = SIZES.find(({ upTo }) => choice < upTo)!;
  return `/${size}/${Math.floor(files ** random.float())}/${KINDS[below(KINDS.length)]}`;
}

const sizeOf = (path: string) => Number(path.split('/')[1]);

function bodyOf(path: string, version: number, cookie = ''): Buffer {
  const body = Buffer.from(NOISE.subarray(0, sizeOf(path)));
  const mark = `${version} ${path} ${path.includes('personal') ? cookie : ''} `;
  for (let at = 0; at < body.length; at += 20_000) body.write(mark, at);
  return body;
}

function change(path: string): number {
  versions.set(path, (versions.get(path) ?? 1) + 1);
  return versions.get(path)!;
}

async function serve({ url: path = '', method, headers }: IncomingMessage, response: ServerResponse) {
  if (method === 'PUT') return void response.writeHead(204, { etag: `"${change(path)}"` }).end();
  const version = versions.get(path) ?? 1;
  const isPersonal = path.includes('personal');
  const lifetime = path.includes('short') ? 'max-age=1, must-revalidate' : 'max-age=3600';
  const fields = {
    etag: `"${version}"`,
    'cache-control': isPersonal && headers.cookie ? 'private' : lifetime,
    'content-type': path.endsWith('.js') ? 'text/javascript' : 'application/octet-stream',
    ...(isPersonal && { vary: 'Cookie' }),
  };
  // An old version may thus arrive after a write.
  if (below(3) === 0) await elapse(below(60), 'slowness');
  if (headers['if-none-match'] === fields.etag) return void response.writeHead(304, fields).end();
  const body = bodyOf(path, version, headers.cookie);
  const isCurrent = (headers['if-range'] ?? fields.etag) === fields.etag;
  const [, first, last] = (isCurrent && /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '')) || [];
  const part = body.subarray(Number(first ?? 0), last ? Number(last) + 1 : undefined);
  const place = first && {
    'content-range': `bytes ${first}-${Number(first) + part.length - 1}/${body.length}`,
  };
  response.writeHead(first ? 206 : 200, { ...fields, ...place, 'content-length': part.length }).end(part);
}

describe('A PoP whose store keeps turning over', () => {
  it('serves no wrong byte, no error, and no version from before a write or a purge', async () => {
    const origin = createServer(serve);
    origin.keepAliveTimeout = 0;
    await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
    onTestFinished(() => origin.close().closeAllConnections());
    const daemon = await startDaemon(directory, [
      ...['--origin', `http://127.0.0.1:${(origin.address() as AddressInfo).port}`, '--preset', 'static'],
      ...['--http-threads', '2', '--storage-budget', '64MiB', '--storage-memory', '2MiB'],
    ]);
    onTestFinished(async () => void (await daemon.stop('SIGKILL')));
    const url = daemon.ready.http ?? '';
    const versionIn = ({ headers }: Response) => Number(/\d+/.exec(headers.get('etag') ?? '')?.[0]);
    /** The newest version of each file whose write or purge has returned. */
    const confirmed = new Map<string, number>();
    const confirm = (path: string, version: number) =>
      confirmed.set(path, Math.max(version, confirmed.get(path) ?? 1));

    async function read(path: string): Promise<string | undefined> {
      const least = confirmed.get(path) ?? 1;
      const cookie = below(3) === 0 ? `user=${below(50)}` : undefined;
      const start = below(4) === 0 ? below(2) * below(sizeOf(path)) : undefined;
      const end = (start ?? 0) + 1 + below(2_000_000);
      const range = start !== undefined && { range: `bytes=${start}-${end - 1}` };
      const response = await fetch(url + path, { headers: { ...range, ...(cookie && { cookie }) } });
      const body = await response.arrayBuffer().then(Buffer.from, () => undefined);
      const version = versionIn(response);
      const fault = (what: string) => `${what}: ${path}, ${cookie}, ${response.headers.get('cache-status')}`;
      if (!response.ok) return fault(`status ${response.status}`);
      if (version < least) return fault(`version ${version} after ${least}`);
      // The origin no longer has the missing slices of an old version.
      if (!body) return version < (versions.get(path) ?? 1) ? undefined : fault('cut');
      const whole = bodyOf(path, version, cookie);
      return body.equals(response.status === 206 ? whole.subarray(start, end) : whole)
        ? undefined
        : fault('wrong');
    }

    async function act(path: string): Promise<string | undefined> {
      const choice = below(100);
      if (choice >= 4) return read(path);
      if (choice === 0) {
        const version = change(path);
        await daemon.rpc('purge', { url: url + path, soft: below(2) === 0 });
        return void confirm(path, version);
      }
      const response = await fetch(url + path, { method: 'PUT' });
      return response.ok ? void confirm(path, versionIn(response)) : `status ${response.status}: PUT ${path}`;
    }

    const faults: string[] = [];
    let left = REQUESTS;
    const client = async () => {
      while (left-- > 0) {
        const path = anyPath();
        const fault = await act(path).catch((error: Error) => `${error.cause ?? error}: ${path}`);
        if (fault) faults.push(fault);
      }
    };
    await Promise.all(Array.from({ length: CLIENTS }, client));
    expect([faults, await daemon.stop()]).toEqual([[], 0]);
  });
});
