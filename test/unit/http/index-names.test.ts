import { hash } from 'node:crypto';
import { zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import * as v from 'valibot';
import { beforeAll, describe, expect, it } from 'vitest';
import { IndexNames, idOf, markOf, remarkOf, withRemark } from '../../../actors/services/indexes/names.ts';
import { IndexVersions } from '../../../actors/services/indexes/versions.ts';
import { Comparison } from '../../../node/http/watching/comparison.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { INDEX_VERSIONS } from '../../../node/storage/index-tables.ts';
import type { ResourceKey } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { pack } from '../../../protocol/core/wire/packing.ts';
import { INDEX_VERSION, NAMES_BYTES_MAX } from '../../../protocol/demand/watch.ts';
import { charterOf } from '../../sim/cluster/operator.ts';
import { VirtualDatabase } from '../../sim/world/database.ts';
import { resultOf } from '../../support/index-samples.ts';
import { CountingMetrics } from '../../support/step-clock.ts';

const unpack = (packed: Uint8Array) => resultOf(IndexNames.unpack(packed));
const keyOf = (number: number) => `site.test/${hash('sha256', String(number), 'base64url')}` as ResourceKey;
const mark = (content: string, algorithm = 'sha256') => markOf(hash(algorithm, content));

describe('The names of an index', () => {
  it.each([3, 150_000])('fit into one message if there are %i random ones', { timeout: 60_000 }, (count) => {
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

describe('An index with the size of conda-forge', () => {
  const COUNT = 800_000;
  const index = keyOf(-1);
  const version = (readAt: number, names: Uint8Array) => ({
    inner: 'list',
    readAt,
    etag: '',
    lastModified: '',
    revision: '',
    names,
  });
  const disk = { clock: systemClock, random: seededRandom(1), conditions: () => ({ minMs: 0, maxMs: 0 }) };
  const open = () =>
    IndexVersions.open(new VirtualDatabase().open(disk).table(INDEX_VERSIONS), new CountingMetrics());
  const names = new IndexNames();
  beforeAll(() => {
    for (let id = 1; id < COUNT; id += 1) names.add(index, '', 18, id * 65_536);
    names.add('site.test/a-1' as ResourceKey, 'a');
  });

  it('is handed over in parts, which only count together', async () => {
    const [home, next] = [await open(), await open()];
    const read = async (from: IndexVersions) => unpack((await from.get(index, 'list'))!.names);
    await home.put(index, version(1, names.pack()));
    await home.prune(index, new Set(['list']));
    const parts = await Promise.all(home.since(index, 0).map((inner) => home.getPart(index, inner)));
    expect([parts.length, home.inners(index)]).toEqual([3, ['list']]);
    for (const part of parts) await next.put(index, v.parse(INDEX_VERSION, pack(INDEX_VERSION, part!)));
    const copy = (await read(next))!;
    expect([copy.size, copy.has(65_536), copy.has(65_537), copy.contradicts(65_536, 34)]).toEqual([
      COUNT,
      true,
      false,
      true,
    ]);
    await next.put(index, { ...parts[0]!, readAt: 2 });
    expect(await read(next)).toBeUndefined();
    await home.put(index, version(2, new IndexNames().pack()));
    expect(home.since(index, 0)).toEqual(['list']);
  });

  it('names the previous version of a new file, if it still lists that', () => {
    const site = { ...charterOf(1_000, 1).sites[0]!, hosts: ['site.test'] };
    const comparison = new Comparison(site, 'http://site.test/', { names, isNew: false, moved: new Set() });
    for (const file of ['a-1', 'a-2', 'b-1'])
      comparison.add({ url: `http://site.test/${file}`, series: file.charAt(0) });
    expect(comparison.added.map((file) => comparison.predecessorOf(file))).toEqual([
      'site.test/a-1',
      undefined,
    ]);
  });
});
