import { hash } from 'node:crypto';
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { IndexNames, idOf, markOf, remarkOf, withRemark } from '../../../actors/indexes/names.ts';
import { LISTED_MAX } from '../../../node/http/formats/indexes.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { NAMES_BYTES_MAX } from '../../../protocol/demand/watch.ts';
import { resultOf } from '../../support/index-samples.ts';

const unpack = (packed: Uint8Array) => resultOf(IndexNames.unpack(packed));
const keyOf = (number: number) => `site.test/${hash('sha256', String(number), 'base64url')}` as ResourceKey;
const mark = (content: string, algorithm = 'sha256') => markOf(hash(algorithm, content));

describe('The names of an index', () => {
  it.each([3, LISTED_MAX])('fit into a version if there are %i random ones', { timeout: 60_000 }, (count) => {
    const names = new IndexNames();
    const old = mark('old');
    for (let at = 0; at < count; at += 1) names.add(keyOf(at), '', old);
    const packed = withRemark(names.pack(), 'a remark');
    expect(packed.length).toBeLessThanOrEqual(NAMES_BYTES_MAX);
    expect(remarkOf(packed)).toBe('a remark');
    const read = unpack(packed)!;
    const id = idOf(keyOf(count - 1));
    expect([read.size, read.has(id), read.has(idOf(keyOf(count)))]).toEqual([count, true, false]);
    const marks = [mark('new'), old, mark('old', 'sha512'), 0];
    expect(marks.map((one) => read.contradicts(id, one))).toEqual([true, false, false, false]);
  });

  it('are exchanged with releases that know only lines with a key and a series', () => {
    const read = unpack(zstdCompressSync(`${keyOf(1)} a all\n${keyOf(2)} `))!;
    expect([read.size, read.lastOf('a all')]).toEqual([2, keyOf(1)]);
    read.add(keyOf(3), 'b', mark('b'));
    const lines = zstdDecompressSync(read.pack())
      .toString()
      .match(/^\S+ .*$/gm);
    expect(lines).toEqual([`${keyOf(1)} a all`, `${keyOf(2)} `, `${keyOf(3)} b`]);
  });
});
