import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { request } from 'undici';
import { describe, expect, it, onTestFinished } from 'vitest';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { startEdge } from '../../support/edge-under-test.ts';
import { MIB } from '../../support/file-origin.ts';
import { freePort } from '../../support/ports.ts';
import { elapse } from '../../support/real-time.ts';

const FILE = randomBytes(12 * MIB + 123);
const FIRST_BYTES = 3 * MIB;

/** `first` takes over the response to the first request after its first bytes. Without it, that is complete too. */
async function begin(first?: (response: ServerResponse) => void, type = 'application/zip') {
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
    slices: () => stored().filter(({ key }) => sliceOf(key)).length,
  };
}

describe('A download', () => {
  it.each([
    ['it is a video', 'video/mp4', undefined, '/file'],
    ['it is an archive', 'application/zip', undefined, '/file.zip'],
    ['it begins with a range', 'application/zip', 'bytes=0-', '/file'],
  ])('is sliced if %s', async (_, type, range, path) => {
    const { read, slices } = await begin(undefined, type);
    expect((await read(range, path)).equals(FILE)).toBe(true);
    await expect.poll(slices).toBe(13);
  });

  it('continues if the origin breaks off, and does not request all of it again', async () => {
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
    await expect.poll(slices).toBeGreaterThanOrEqual(10);
    const requests = ranges.length;
    expect((await read(`bytes=${5 * MIB}-`)).equals(rest)).toBe(true);
    expect(ranges).toHaveLength(requests);
  });
});
