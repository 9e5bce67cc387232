import { hash, randomBytes } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { WINDOW_BYTES } from '../../../../node/http/fills/streaming-body.ts';
import { edgeFor, FRESH, replying, server } from './rig.ts';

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

describe('HEAD at a registry', () => {
  it('stores a manifest whose body arrives long after the client has left', async () => {
    const origin = await server((_request, response) => {
      response.writeHead(200, { 'content-length': 8 }).flushHeaders();
      setTimeout(() => response.end('manifest'), 700);
    });
    const edge = await edgeFor(`origin = "${origin.url}"\npreset = "oci"`);
    const head = async () => (await edge.get('/v2/app/manifests/v1', {}, 'HEAD')).headers['cache-status'];
    await expect.poll(head, { interval: 600, timeout: 10_000 }).toContain('; hit');
    expect(origin.seen).toHaveLength(1);
  });

  it('stores a manifest, but downloads no layer', async () => {
    const origin = await server(replying(200, {}, 'manifest'));
    const edge = await edgeFor(`origin = "${origin.url}"\npreset = "oci"`);
    for (const path of ['manifests/v1', 'manifests/v1', 'blobs/sha256:0'])
      expect(await edge.get(`/v2/app/${path}`, {}, 'HEAD')).toMatchObject({
        status: 200,
        headers: { 'content-length': '8' },
      });
    expect((await edge.get('/v2/app/manifests/v1')).text).toBe('manifest');
    expect(origin.seen.map(({ method }) => method)).toEqual(['GET', 'HEAD']);
  });
});
