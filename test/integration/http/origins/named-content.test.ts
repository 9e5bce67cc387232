import { hash, randomBytes } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { WINDOW_BYTES } from '../../../../node/http/fills/streaming-body.ts';
import { edgeFor, FRESH, server } from './rig.ts';

describe('Content that its URL names by hash', () => {
  it.each([
    ['/v2/app/blobs/sha256:', 'sha256', 100],
    ['/v2/app/blobs/sha256:', 'sha256', 9 * 1024 * 1024],
    ['/dists/stable/by-hash/SHA512/', 'sha512', 100],
  ])('is stored under %s only if its %s matches, with %i bytes', async (folder, algorithm, size) => {
    const [right, wrong] = [randomBytes(size), randomBytes(size)];
    const bodies = [wrong, right];
    const fields = { ...FRESH, etag: '"1"', 'accept-ranges': 'bytes', 'content-length': size };
    const origin = await server(
      (_request, response) => void response.writeHead(200, fields).end(bodies.shift()),
    );
    const edge = await edgeFor(`origin = "${origin.url}"`);
    const read = () =>
      edge.get(folder + hash(algorithm, right)).then(
        ({ body }) => body,
        () => undefined,
      );
    expect((await read())?.equals(wrong)).toBe(size < WINDOW_BYTES ? true : undefined);
    for (const _ of ['miss', 'hit']) expect((await read())?.equals(right)).toBe(true);
    expect(origin.seen).toHaveLength(2);
  });
});

describe('Content with Content-Encoding that its URL names by hash', () => {
  it.each([
    ['decoded', 100, 1],
    ['decoded', 2 << 20, 1],
    ['coded', 100, 1],
    ['other', 100, 2],
    ['coded', 5 << 20, 1],
    ['other', 5 << 20, 2],
  ] as const)(
    'with the hash of the %s bytes and a size of %i is fetched %i times',
    async (named, size, fetches) => {
      const decoded = randomBytes(size);
      const coded = gzipSync(decoded, { level: 0 });
      const fields = { ...FRESH, 'content-encoding': 'gzip', 'content-length': coded.length };
      const origin = await server((_request, response) => void response.writeHead(200, fields).end(coded));
      const edge = await edgeFor(`origin = "${origin.url}"`);
      const path = `/v2/app/blobs/sha256:${hash('sha256', { decoded, coded, other: '' }[named])}`;
      for (const _ of ['first', 'second']) {
        expect((await edge.get(path, { 'accept-encoding': 'gzip' })).body.equals(coded)).toBe(true);
        await expect.poll(() => edge.observations).not.toEqual([]);
        await edge.edge.fills.written();
      }
      expect(origin.seen).toHaveLength(fetches);
    },
  );
});
