import { randomBytes } from 'node:crypto';
import { expect, it } from 'vitest';
import { BodyChecksum } from '../../../node/http/origins/body-checksum.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { Extent, type ExtentFile } from '../../../protocol/core/ports/extents.ts';

const BODY = randomBytes(1_000);
const FILE = {
  isReady: () => false,
  load: async (position, length) => BODY.subarray(position, position + length),
} as Partial<ExtentFile> as ExtentFile;

it.each([undefined, 0, 100, 399, 400, 650, 999])(
  'compares bytes and extents with a body whose byte %s differs',
  async (changed) => {
    const hashed = (start: number, end: number) =>
      new Extent(FILE, start, end - start, {
        length: end - start,
        hash: chunkHashOf(BODY.subarray(start, end)),
      });
    const sent = new BodyChecksum();
    sent.add(BODY.subarray(0, 100));
    const growing = [hashed(100, 250), hashed(100, 400).subarray(150)];
    const withoutTheirHash = [hashed(600, 700).subarray(0, 50), hashed(600, 700).subarray(50)];
    for (const extent of [...growing, hashed(400, 600), ...withoutTheirHash, hashed(700, 1_000)])
      await sent.addExtent(extent);
    const other = BODY.map((byte, at) => (at === changed ? ~byte : byte));
    const comparison = sent.comparison();
    for (let at = 0; at < other.length; at += 170) comparison.add(other.subarray(at, at + 170));
    expect(comparison.isEqual()).toBe(changed === undefined);
  },
);
