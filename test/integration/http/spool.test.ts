import { randomBytes } from 'node:crypto';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { request } from 'undici';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { DiskSpace } from '../../../node/storage/disks/space.ts';
import { begin, digest, end, get, held, origin, under } from './fill-fixture.ts';
import type { Handler } from './origin.ts';

const MIB = 1024 * 1024;
const BODY = randomBytes(3 * MIB + 5);
const head = (length: number) => ({ 'cache-control': 'max-age=60', 'content-length': length });
/** Responds to `/N` with the body from that offset on. */
const fromOffset: Handler = ({ url = '' }, response) => {
  const body = BODY.subarray(Number(url.slice(1)));
  response.writeHead(200, head(body.length)).end(body);
};
const leftovers = () => readdir(join(under.directory, 'temp'));

afterEach(end);

describe('A large miss', () => {
  it('gives a late client its start before the origin has sent the end', async () => {
    const caughtUp = Promise.withResolvers<void>();
    await begin(async (_request, response) => {
      response.writeHead(200, { ...head(BODY.length), etag: '"1"' }).write(BODY.subarray(0, 3 * MIB));
      await caughtUp.promise;
      response.end(BODY.subarray(3 * MIB));
    });
    const read = async (reached: () => void) => {
      const parts: Buffer[] = [];
      let length = 0;
      for await (const part of (await request(`${under.url}/a`)).body) {
        parts.push(part);
        length += part.length;
        if (length >= 3 * MIB) reached();
      }
      return digest(Buffer.concat(parts));
    };
    const begun = Promise.withResolvers<void>();
    const first = read(begun.resolve);
    await begun.promise;
    expect([await read(caughtUp.resolve), await first]).toEqual([digest(BODY), digest(BODY)]);
    expect(origin.seen).toHaveLength(1);
  });

  it('shares no buffer with concurrent ones', async () => {
    await begin(fromOffset);
    const offsets = [1, 2, 3, 4];
    const all = () => Promise.all(offsets.map(async (at) => digest((await get(`/${at}`)).bytes)));
    const expected = offsets.map((at) => digest(BODY.subarray(at)));
    expect(await all()).toEqual(expected);
    await expect.poll(() => offsets.flatMap((at) => held(`/${at}`))).toHaveLength(4);
    expect(await all()).toEqual(expected);
  });

  it('is served whole if the store becomes full in its middle', async () => {
    await begin(fromOffset, { blobs: { budgetBytes: 2 * MIB } });
    expect(digest((await get('/0')).bytes)).toBe(digest(BODY));
    await expect.poll(leftovers).toEqual([]);
    expect([held('/0'), under.blobs.usage().diskBytes]).toEqual([[], 0]);
  });

  it('is served from memory while the disk hangs', async () => {
    await begin(fromOffset);
    const disk = Promise.withResolvers<void>();
    const reserve = vi.spyOn(DiskSpace.prototype, 'reserve').mockReturnValue(disk.promise);
    onTestFinished(() => reserve.mockRestore());
    const at = BODY.length - MIB / 2;
    expect(digest((await get(`/${at}`)).bytes)).toBe(digest(BODY.subarray(at)));
    disk.resolve();
    await expect.poll(() => held(`/${at}`)).toHaveLength(1);
  });

  it('is cut for its client and not stored if the origin breaks off', async () => {
    await begin((_request, response) => {
      response.writeHead(200, head(BODY.length)).write(BODY.subarray(0, 2 * MIB), () => response.destroy());
    });
    const status = await get('/a').then(
      (response) => response.status,
      () => 502,
    );
    expect(status).toBe(502);
    await expect.poll(leftovers).toEqual([]);
    expect(held('/a')).toEqual([]);
  });
});
