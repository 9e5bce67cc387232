import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { request } from 'undici';
import { describe, expect, it, onTestFinished } from 'vitest';
import { downloadBytesMaxOf, sliceOf } from '../../../protocol/core/slices.ts';
import { startEdge } from '../../support/edge-under-test.ts';
import { MIB } from '../../support/file-origin.ts';
import { freePort } from '../../support/ports.ts';
import { elapse } from '../../support/real-time.ts';

const FILE = randomBytes(12 * MIB + 123);
const FIRST_BYTES = 3 * MIB;

/** `first` takes over the response to the first request after its first bytes. Without it, that is complete too. */
async function begin(
  first?: (response: ServerResponse) => void,
  type = 'application/zip',
  budgetBytes = 1024 * MIB,
) {
  const ranges: (string | undefined)[] = [];
  const origin = createServer(({ headers: { range } }, response) => {
    const [, from = '0', to = ''] = /^bytes=(\d+)-(\d*)$/.exec(range ?? '') ?? [];
    const [start, end] = [Number(from), to ? Number(to) + 1 : FILE.length];
    response.writeHead(range ? 206 : 200, {
      etag: '"1"',
      'cache-control': 'max-age=60',
      'accept-ranges': 'bytes',
      'content-type': type,
      'content-length': end - start,
      ...(range && { 'content-range': `bytes ${start}-${end - 1}/${FILE.length}` }),
    });
    if (ranges.push(range) === 1 && first)
      response.write(FILE.subarray(0, FIRST_BYTES), () => first(response));
    else response.end(FILE.subarray(start, end));
  });
  await once(origin.listen(await freePort(), '127.0.0.1'), 'listening');
  const under = await startEdge({
    origin: `http://127.0.0.1:${(origin.address() as AddressInfo).port}`,
    options: { downloadBytesMax: 64 * MIB },
    blobs: { budgetBytes },
  });
  onTestFinished(async () => {
    origin.close().closeAllConnections();
    await under.close();
  });
  const open = (range?: string, path = '/file') =>
    request(under.url + path, { headers: range ? { range } : {} });
  const stored = () => [...under.index.replicas.values()].flat();
  return {
    ranges,
    open,
    read: async (range?: string, path?: string) => buffer((await open(range, path)).body),
    sizes: () => stored().map(({ size }) => size),
    slices: () => stored().filter(({ key }) => sliceOf(key)).length,
  };
}

describe('A download', () => {
  it('is stored in one piece, even while its client reads nothing', async () => {
    const { open, read, sizes, ranges } = await begin();
    const { body } = await open();
    await expect.poll(sizes).toEqual([FILE.length]);
    expect((await buffer(body)).equals(FILE)).toBe(true);
    expect((await read(`bytes=${9 * MIB}-`)).equals(FILE.subarray(9 * MIB))).toBe(true);
    expect(ranges).toEqual([undefined]);
  });

  it.each([
    ['it is a video', 'video/mp4', undefined, '/file'],
    ['its name is that of a video', 'application/octet-stream', undefined, '/file.mp4'],
    ['it begins with a range', 'application/zip', 'bytes=0-', '/file'],
  ])('is sliced if %s', async (_, type, range, path) => {
    const { read, slices } = await begin(undefined, type);
    expect((await read(range, path)).equals(FILE)).toBe(true);
    await expect.poll(slices).toBe(13);
  });

  it('continues with slices if the origin breaks off, and does not request all of it again', async () => {
    const { read, slices, ranges } = await begin(
      (response) => void elapse(100, 'slowness').then(() => response.destroy()),
    );
    expect((await read()).equals(FILE)).toBe(true);
    await expect.poll(slices).toBeGreaterThanOrEqual(10);
    expect(ranges.filter((range) => !range)).toHaveLength(1);
  });

  it('does not delay a range beside it, whose slices stay when its client leaves', async () => {
    const { open, read, slices, ranges } = await begin(() => undefined);
    const { body } = await open();
    const rest = FILE.subarray(5 * MIB);
    expect((await read(`bytes=${5 * MIB}-`)).equals(rest)).toBe(true);
    body.on('error', () => undefined).destroy();
    await expect.poll(slices).toBe(8);
    const requests = ranges.length;
    expect((await read(`bytes=${5 * MIB}-`)).equals(rest)).toBe(true);
    expect(ranges).toHaveLength(requests);
  });

  it('is sliced the next time if its client has left early', async () => {
    const closed = Promise.withResolvers<void>();
    const { open, read, slices } = await begin((response) => {
      if (response.closed) closed.resolve();
      response.once('close', closed.resolve);
    });
    const { body } = await open();
    let received = 0;
    for await (const piece of body) {
      received += piece.length;
      if (received === FIRST_BYTES) break;
    }
    await closed.promise;
    expect((await read()).equals(FILE)).toBe(true);
    await expect.poll(slices).toBe(13);
  });

  it('is sliced if the store has no room for it beside the others that are arriving', async () => {
    const { open, read, slices } = await begin(() => undefined, undefined, 20 * MIB);
    const { body } = await open(undefined, '/other');
    expect((await read()).equals(FILE)).toBe(true);
    await expect.poll(slices).toBe(13);
    body.on('error', () => undefined).destroy();
  });

  it('takes only a small share of a store', () => {
    const limitOf = (budget: number, maxObject = 2 ** 30) => downloadBytesMaxOf({ budget, maxObject }) / MIB;
    expect([limitOf(2 ** 40), limitOf(2 ** 30), limitOf(2 ** 40, 20 * MIB)]).toEqual([64, 16, 20]);
  });
});
