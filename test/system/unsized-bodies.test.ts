import { randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { expect, it, onTestFinished } from 'vitest';
import { http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { startOrigin } from '../integration/http/origin.ts';

const MIB = 2 ** 20;
const FILE_BYTES = MIB / 2;

it.each([
  [6, 16],
  [1, 80],
])('%i archives of %i MiB without a length evict at most a quarter of the store', async (count, size) => {
  async function* archive(url: string) {
    for (let piece = 0; piece < 4 * size; piece++) {
      yield randomBytes(MIB / 4);
      // Each new entry lets the evictor free space ahead.
      await get(`/small${url}/${piece}`);
    }
  }
  const origin = await startOrigin(({ url = '' }, response) => {
    response.setHeader('cache-control', 'max-age=600');
    if (url.startsWith('/popular')) response.end(randomBytes(FILE_BYTES));
    else if (url.startsWith('/small')) response.end(url);
    else Readable.from(archive(url)).pipe(response);
  });
  const pop = await startDaemon(scratch(onTestFinished), [
    '--origin',
    origin.url,
    '--storage-budget',
    '64MiB',
  ]);
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    await origin.close();
  });
  const get = (path: string) => http({ url: pop.ready.http + path, headers: { host: 'a.test' } });
  const stored = async () =>
    (await pop.rpc<{ replicas: unknown[] }>('replicas', { prefix: 'a.test/popular', limit: 100 })).replicas
      .length;
  for (let n = 0; n < 200; n++) await get(`/popular/${n % 100}`);
  await until('the files are stored', async () => (await stored()) === 100);

  const archives = await Promise.all(Array.from({ length: count }, (_, n) => get(`/${n}.tar`)));
  expect(archives.map(({ body }) => body.length)).toEqual(Array(count).fill(size * MIB));
  expect((100 - (await stored())) * FILE_BYTES).toBeLessThanOrEqual(16 * MIB);
});
