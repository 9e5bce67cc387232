import { randomBytes } from 'node:crypto';
import { beforeEach, describe, expect, it } from 'vitest';
import { DiskSet } from '../../../node/storage/disks/disk-set.ts';
import { indexName, logName } from '../../../node/storage/segments/segment.ts';
import { SegmentStore, type SegmentStoreOptions } from '../../../node/storage/segments/store.ts';
import { BlobTable } from '../../../protocol/core/blob-table.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import type { Disk } from '../../../protocol/core/ports/disk.ts';
import type { Entry, EntryPolicy } from '../../../protocol/core/ports/entries.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { USE_HALF_LIFE_MS } from '../../../protocol/placement/use-count.ts';
import { VirtualDisk } from '../../sim/world/disk.ts';
import { usePolicy } from '../../support/entry-policy.ts';
import { CountingMetrics, StepClock, silentLog } from '../../support/step-clock.ts';

const PAGE = 'a'.repeat(32) as Key16;
const IMAGE = 'b'.repeat(32) as Key16;
const text = (value: string) => Buffer.from(value);
const textsOf = (entries: readonly Entry[]) =>
  entries.map(({ record, body }) => `${Buffer.from(record)} ${Buffer.from(body)}`);

const clock = new StepClock();
const random = seededRandom(1);
let virtual: VirtualDisk;
let metrics: CountingMetrics;
let refuses: boolean;

beforeEach(() => {
  virtual = new VirtualDisk();
  metrics = new CountingMetrics();
  refuses = false;
});

const openDisk = (disk = virtual): Disk =>
  disk.open({
    clock: {
      after: (_delayMs, run) => {
        setImmediate(run);
        return () => undefined;
      },
    },
    random,
    conditions: () => ({ minMs: 0, maxMs: 0 }),
    refuses: () => refuses,
  });

async function open(
  options: Partial<SegmentStoreOptions & { disk: Disk; budgetBytes: number }> = {},
  isLoaded = true,
): Promise<SegmentStore> {
  const store = await SegmentStore.open({
    folders: options.folders ?? [options.disk ?? openDisk()],
    clock,
    log: silentLog,
    metrics,
    random,
    secret: new Uint8Array(32),
    capacity: 10_000,
    disks: new DiskSet([options.budgetBytes ?? 64 << 20]),
    policy: usePolicy,
    ...options,
  });
  while (isLoaded && store.countOf('0'.repeat(32) as Key16) > 0) await clock.advance(1);
  return store;
}

/** Flips a bit of a stored body. */
async function damage(body: Buffer): Promise<void> {
  const disk = openDisk();
  for (const [name, length] of await disk.files()) {
    const file = await disk.open(name);
    const bytes = Buffer.alloc(length);
    await file.read(bytes, 0);
    const at = bytes.indexOf(body.subarray(1_000, 1_100));
    if (at >= 0) await file.write(Uint8Array.of((bytes[at] ?? 0) ^ 1), at);
    await file.close();
  }
}

/** Returns the concatenated bytes of all files. */
async function bytesOnDisk(): Promise<Buffer> {
  const disk = openDisk();
  const contents: Buffer[] = [];
  for (const [name, length] of await disk.files()) {
    const bytes = Buffer.alloc(length);
    await (await disk.open(name)).read(bytes, 0);
    contents.push(bytes);
  }
  return Buffer.concat(contents);
}

describe('SegmentStore', () => {
  it('scans entries that are not written yet, and keeps them', async () => {
    const store = await open();
    const writes = [PAGE, IMAGE].map((key16) => store.put(key16, text('record'), text(key16)));
    let scanned = 0;
    for await (const { entries } of store.scan()) scanned += entries.length;
    await Promise.all(writes);
    expect(scanned).toBe(2);
    expect(store.count).toBe(2);
  });

  it('returns all variants of a resource, and nothing of other resources', async () => {
    const store = await open();
    await store.put(PAGE, text('plain'), text('1'));
    await store.put(`${PAGE}00112233445566aa`, text('english'), text('2'));
    await store.put(`${PAGE}99112233445566aa`, text('german'), text('3'));
    await store.put(`${PAGE.slice(0, 8)}${IMAGE.slice(8)}` as Key16, text('neighbor'), text('4'));
    expect(textsOf(await store.get(PAGE)).sort()).toEqual(['english 2', 'german 3', 'plain 1']);
    await store.delete(`${PAGE}00112233445566aa`);
    expect(textsOf(await store.get(PAGE)).sort()).toEqual(['german 3', 'plain 1']);
    expect(store.countOf(IMAGE)).toBe(0);
    await store.close();
  });

  it('keeps its entries and deletions across a restart', async () => {
    const first = await open();
    for (let n = 0; n < 100; n += 1) await first.put(PAGE, text(`version ${n}`), text('body'));
    await first.put(IMAGE, text('image'), text('body'));
    await first.delete(IMAGE);
    await first.close();
    const second = await open();
    expect(second.count).toBe(1);
    expect(textsOf(await second.get(PAGE))).toEqual(['version 99 body']);
    expect(await second.get(IMAGE)).toEqual([]);
    await second.close();
  });

  it('encrypts bodies on request, and compresses those that shrink', async () => {
    const store = await open();
    await store.put(PAGE, text('record'), text('secret words'), { isEncrypted: true });
    await store.put(IMAGE, text('record'), Buffer.alloc(50_000, 'again '));
    await store.close();
    const bytes = await bytesOnDisk();
    expect(bytes.includes('record')).toBe(true);
    expect(bytes.includes('secret words')).toBe(false);
    expect(bytes.length).toBeLessThan(5_000);
    const reopened = await open();
    expect(textsOf(await reopened.get(PAGE))).toEqual(['record secret words']);
    expect((await reopened.get(IMAGE))[0]?.body).toEqual(Buffer.alloc(50_000, 'again '));
    await reopened.close();
  });

  it('keeps the most used entries while staying within its budget', async () => {
    const budgetBytes = 8 << 20;
    const store = await open({ budgetBytes });
    const newKey = () => randomBytes(16).toString('hex');
    const popular = Array.from({ length: 20 }, newKey);
    for (const key of popular) await store.put(key, text(key), randomBytes(2_000));
    let most = 0;
    for (let n = 0; n < 12_000; n += 50) {
      for (const key of popular) store.use(key);
      await Promise.all(
        Array.from({ length: 50 }, () => store.put(newKey(), text('rare'), randomBytes(2_000))),
      );
      most = Math.max(most, store.bytes);
    }
    expect(most).toBeLessThanOrEqual(budgetBytes);
    expect(most).toBeGreaterThan(budgetBytes / 2);
    const kept = await Promise.all(popular.map((key) => store.get(key.slice(0, 32) as Key16)));
    expect(kept.filter((entries) => entries.length === 1).length).toBe(20);
    await store.close();
  });

  it('frees the space of replaced entries before it evicts an entry', async () => {
    const budgetBytes = 2 << 20;
    const evicted: string[] = [];
    const policy = {
      ...usePolicy,
      removed: () => void evicted.push('entry'),
    };
    const store = await open({ budgetBytes, policy });
    const keys = Array.from({ length: 40 }, () => randomBytes(16).toString('hex'));
    for (const key of keys) await store.put(key, text('once'), randomBytes(10_000));
    // Each refresh of a response with a short lifetime writes it again.
    for (let n = 0; n < 600; n += 1) await store.put(keys[n % 10]!, text('again'), randomBytes(10_000));
    expect(store.bytes).toBeLessThanOrEqual(budgetBytes);
    const { bytes } = store;
    await store.free(1, 0);
    expect(store.bytes).toBeLessThan(bytes);
    expect([store.count, evicted]).toEqual([40, []]);
    await store.close();
  });

  it('serves entries that wait for space, and writes only those that are still current', async () => {
    const budgetBytes = 2 << 20;
    const store = await open({ budgetBytes, policy: { ...usePolicy, utilityOf: ({ bytes }) => 1 / bytes } });
    for (const key of [PAGE, IMAGE]) await store.put(key, text('old'), text('1'));
    const changes = [
      ...Array.from({ length: 400 }, () =>
        store.put(randomBytes(16).toString('hex'), text('r'), randomBytes(10_000)),
      ),
      store.put(PAGE, text('replaced'), text('2')),
      store.put(PAGE, text('new'), text('3')),
      store.put(IMAGE, text('deleted'), text('2')),
      store.delete(IMAGE),
    ];
    expect(store.bytes).toBeLessThanOrEqual(budgetBytes);
    expect(textsOf(await store.get(PAGE))).toEqual(['new 3']);
    await Promise.all(changes);
    await store.close();
    const reopened = await open();
    expect(textsOf([...(await reopened.get(PAGE)), ...(await reopened.get(IMAGE))])).toEqual(['new 3']);
  });

  it('evicts behind segments of kept entries, and refuses an entry only if all are kept', async () => {
    const kept = new Set<number>();
    const policy: EntryPolicy = {
      ...usePolicy,
      isKept: (tag) => kept.has(tag),
      utilityOf: ({ tag }) => (kept.has(tag) ? Number.POSITIVE_INFINITY : 1),
    };
    const store = await open({ budgetBytes: 2 << 20, policy });
    const fill = async (count: number, isKept: boolean): Promise<void> => {
      for (let n = 0; n < count; n += 1) {
        const key = randomBytes(16).toString('hex');
        if (isKept) kept.add(tagOf(key));
        await store.put(key, text('r'), randomBytes(10_000));
      }
    };
    await fill(100, true);
    await fill(400, false);
    await expect(fill(200, true)).rejects.toMatchObject({ code: 'STORE_FULL' });
    expect(store.count).toBe(kept.size - 1);
    await store.close();
  });

  it('keeps the oldest entry of a log with thousands of segments', async () => {
    const before = await open();
    for (let n = 0; n < 3; n += 1) await before.put(PAGE, text('record'), text('body'));
    await before.close();
    const disk = openDisk();
    for (let number = 2; number <= 4_200; number += 1) await disk.open(logName(number));
    const store = await open({ disk, budgetBytes: 8 << 20 });
    for (let n = 0; n < 40; n += 1) await store.put(IMAGE, text('again'), randomBytes(60_000));
    expect(textsOf(await store.get(PAGE))).toEqual(['record body']);
    await store.close();
  });

  it('never has more entries than its table has room for', async () => {
    const store = await open({ capacity: 100 });
    for (let n = 0; n < 500; n += 1) await store.put(randomBytes(16).toString('hex'), text('r'), text('b'));
    expect(store.count).toBeLessThanOrEqual(100);
    expect(store.count).toBeGreaterThan(90);
    await store.close();
  });

  it('keeps serving while the disk refuses writes, and recovers afterwards', async () => {
    const store = await open();
    await store.put(PAGE, text('page'), text('1'));
    await store.put(IMAGE, text('image'), text('1'));
    refuses = true;
    await expect(store.put(PAGE, text('page'), text('2'))).rejects.toMatchObject({ code: 'STORE_IO' });
    await expect(store.delete(IMAGE)).rejects.toMatchObject({ code: 'STORE_IO' });
    await expect(store.put(PAGE, text('page'), text('3'))).rejects.toMatchObject({ code: 'STORE_IO' });
    expect(textsOf(await store.get(PAGE))).toEqual(['page 2']);
    expect(await store.get(IMAGE)).toEqual([]);
    expect(metrics.counts.get('errors_total STORE_IO')).toBe(1);
    refuses = false;
    await clock.advance(2_000);
    await store.put(PAGE, text('page'), text('4'));
    await store.close();
    const reopened = await open();
    expect(textsOf(await reopened.get(PAGE))).toEqual(['page 4']);
    expect(await reopened.get(IMAGE)).toEqual([]);
    await reopened.close();
  });

  it('deletes an entry for good although too much waits for the disk', async () => {
    const store = await open({ budgetBytes: 2 ** 34 });
    await store.put(PAGE, text('page'), text('old'));
    refuses = true;
    const backlog = Array.from({ length: 150 }, () => store.put(IMAGE, text('image'), randomBytes(60_000)));
    await Promise.allSettled(backlog);
    await expect(store.delete(PAGE)).rejects.toMatchObject({ code: 'STORE_IO' });
    expect(await store.get(PAGE)).toEqual([]);
    refuses = false;
    await store.close();
    const reopened = await open({ budgetBytes: 2 ** 34 });
    expect(await reopened.get(PAGE)).toEqual([]);
    await reopened.close();
  });

  it('reports and drops damaged entries during a scan', async () => {
    const store = await open();
    const keys = Array.from({ length: 50 }, () => randomBytes(16).toString('hex') as Key16);
    const bodies = keys.map(() => randomBytes(4_000));
    for (const [i, key] of keys.entries()) await store.put(key, text(key), bodies[i] ?? text(''));
    await store.close();
    for (const body of bodies.slice(10, 13)) await damage(body);
    const reopened = await open();
    const intact: string[] = [];
    const damaged: string[] = [];
    for await (const batch of reopened.scan()) {
      intact.push(...batch.entries.map(({ key }) => key));
      damaged.push(...batch.damaged);
    }
    expect(damaged.sort()).toEqual(keys.slice(10, 13).sort());
    expect(intact.sort()).toEqual([...keys.slice(0, 10), ...keys.slice(13)].sort());
    expect(reopened.count).toBe(intact.length);
    await reopened.close();
  });

  it('leaves no files of segments that are removed during a scan', async () => {
    const store = await open({ budgetBytes: 4 << 20 });
    const fill = async (count: number) => {
      for (let n = 0; n < count; n += 1)
        await store.put(randomBytes(16).toString('hex'), text('record'), randomBytes(3_000));
    };
    await fill(1_000);
    const scan = store.scan();
    await scan.next();
    await fill(3_000);
    while (!(await scan.next()).done);
    await store.close();
    const names = [...(await openDisk().files()).keys()].sort();
    expect(names.filter((name) => name.endsWith('.rows'))).toEqual(
      names.filter((name) => name.endsWith('.log')).map((name) => name.replace('.log', '.rows')),
    );
  });

  it('keeps the counts of its entries across a restart', async () => {
    const first = await open();
    await first.put(PAGE, text('page'), text('1'));
    for (let n = 0; n < 7; n += 1) first.use(PAGE);
    await first.put(PAGE, text('revalidated'), text('1'));
    await first.close();
    const second = await open({ policy: { ...usePolicy, now: () => USE_HALF_LIFE_MS } });
    await expect.poll(() => second.random()).toMatchObject({ uses: 4, idleMs: USE_HALF_LIFE_MS });
    await second.close();
  });

  it('never lists an entry that a write has looked for before the table had it', async () => {
    const former = await open();
    for (const key16 of [PAGE, IMAGE]) await former.put(key16, text('old'), text('body'));
    await former.close();
    const [disk, readable] = [openDisk(), Promise.withResolvers<void>()];
    const slow: Disk = {
      ...disk,
      async open(name) {
        if (name === indexName(1)) await readable.promise;
        return disk.open(name);
      },
    };
    const store = await open({ disk: slow }, false);
    const found = Promise.all([store.get(PAGE, true), store.get(IMAGE)]);
    await clock.advance(2_000);
    expect(await found).toEqual([[], []]);
    readable.resolve();
    await store.loaded;
    expect(textsOf(await store.get(IMAGE))).toEqual(['old body']);
    expect(await store.get(PAGE)).toEqual([]);
  });

  it('loads a full table from a log with many more deletions', async () => {
    const first = await open({ capacity: 100 });
    await first.put(PAGE, text('oldest'), text('1'));
    await Promise.all(Array.from({ length: 500 }, () => first.delete(randomBytes(16).toString('hex'))));
    await first.close();
    expect((await open({ capacity: 100 })).countOf(PAGE)).toBe(1);
  });
});

describe('SegmentStore with blobs', () => {
  const newKey = () => randomBytes(16).toString('hex') as Key16;

  /** Opens a store whose blobs exist only in their table. */
  async function openWithBlobs(options: Parameters<typeof open>[0] = {}) {
    const blobs = new BlobTable(1_000);
    const disks = options.disks ?? new DiskSet([options.budgetBytes ?? 64 << 20]);
    for (const [disk, space] of disks.spaces.entries())
      space.join({ bytes: () => blobs.bytesOn(disk), free: async () => 0 });
    let deletedBytes = 0;
    const policy: EntryPolicy = {
      ...usePolicy,
      blobs,
      utilityOf: ({ uses }) => uses,
      blobOf: (record) => JSON.parse(String(record)),
      unused: (content) => {
        deletedBytes += blobs.get(content!)?.size ?? 0;
        blobs.forget(blobs.rowOf(content!));
      },
      deleteUnused: async () => {
        const bytes = deletedBytes;
        deletedBytes = 0;
        return bytes;
      },
    };
    const store = await open({ policy, ...options, disks });
    const put = (key: string, body: string, size: number, disk = 0) => {
      const blob = { content: chunkHashOf(text(body)), size };
      blobs.set(blob.content, { size, disk, encrypted: false });
      return store.put(key, text(JSON.stringify(blob)), text(''), { blob });
    };
    return { store, blobs, policy, put };
  }

  it.each(['stop', 'crash'])(
    'counts a shared blob once after a %s, and releases it with its last entry',
    async (end) => {
      const [size, budgetBytes] = [5 * 2 ** 30 + 1, 2 ** 40];
      const first = await openWithBlobs({ budgetBytes });
      for (const key of [PAGE, IMAGE, PAGE]) await first.put(key, 'same', size);
      if (end === 'stop') await first.store.close();
      const { store, blobs } = await openWithBlobs({ budgetBytes });
      await store.delete(PAGE);
      expect([blobs.count, blobs.bytesOn(0)]).toEqual([1, size]);
      await store.delete(IMAGE);
      expect([blobs.count, blobs.bytesOn(0)]).toEqual([0, 0]);
    },
  );

  it.each(['small', 'large'])('lets popular %s entries displace the other kind', async (kind) => {
    const budgetBytes = 8 << 20;
    const { store, blobs, put } = await openWithBlobs({ budgetBytes });
    const add = (key: Key16, isSmall: boolean) =>
      isSmall ? store.put(key, text('small'), randomBytes(30_000)) : put(key, key, 30_000);
    for (let n = 0; n < 300; n += 1) await add(newKey(), kind !== 'small');
    const popular = Array.from({ length: 100 }, newKey);
    for (const key of popular) await Promise.all([add(key, kind === 'small'), store.use(key)]);
    await store.close();
    expect(popular.filter((key) => store.countOf(key) === 0)).toEqual([]);
    expect(store.bytes + blobs.bytesOn(0)).toBeLessThanOrEqual(budgetBytes);
    expect((await openWithBlobs({ budgetBytes })).store.count).toBe(store.count);
  });

  it('evicts no kept entry, even if a sample has no other', async () => {
    const { store, policy, put } = await openWithBlobs();
    policy.isKept = (tag) => tag !== tagOf(PAGE);
    await Promise.all([PAGE, ...Array.from({ length: 2_000 }, newKey)].map((key) => put(key, key, 10)));
    await store.free(1_000, 0);
    expect([store.countOf(PAGE), store.count]).toEqual([0, 2_000]);
  });

  it('evicts the records of one blob if they fill the budget', async () => {
    const { store, put } = await openWithBlobs({ budgetBytes: 512 << 10 });
    for (let n = 0; n < 80; n += 1)
      await Promise.all(Array.from({ length: 50 }, () => put(newKey(), 'same', 70_000)));
    await store.close();
    expect(store.bytes).toBeLessThanOrEqual(512 << 10);
  });

  it('never brings back an entry whose successor was on a lost disk', async () => {
    const { store, put } = await openWithBlobs({
      folders: [openDisk(), openDisk(new VirtualDisk())],
      disks: new DiskSet([2 ** 30, 2 ** 30]),
    });
    await put(IMAGE, 'image', 70_000, 0);
    await put(PAGE, 'old', 70_000, 0);
    await put(PAGE, 'new', 70_000, 1);
    await store.close();
    const { store: left } = await openWithBlobs();
    expect([left.countOf(PAGE), left.countOf(IMAGE)]).toEqual([0, 1]);
  });
});

describe('Deleting by record', () => {
  it('reaches entries that wait for space', async () => {
    const store = await open({ budgetBytes: 2 << 20 });
    const puts = Array.from({ length: 400 }, () =>
      store.put(randomBytes(16).toString('hex'), text('r'), randomBytes(10_000)),
    );
    for await (const _ of store.deleteWhere(
      () => true,
      (key) => store.delete(key),
    ));
    await Promise.all(puts);
    expect(store.count).toBe(0);
  });

  it('reaches entries that have left the table, and those that are written meanwhile', async () => {
    const keys = Array.from(
      { length: 400 },
      () => random.uint32().toString(16).padStart(8, '0').repeat(4) as Key16,
    );
    const store = await open({ capacity: 100, budgetBytes: 8 << 20 });
    const put = (key: Key16) =>
      store.put(key, text(key === keys.at(-1) ? 'kept' : 'x'.repeat(2_000)), text(''));
    for (const key of keys.slice(0, 200)) await put(key);
    const later = keys.slice(200);
    for await (const _ of store.deleteWhere(
      ({ length }) => length > 4,
      (key) => store.delete(key),
    ))
      for (const key of later.splice(0)) await put(key);
    virtual.crash(random);
    const reopened = await open();
    expect(textsOf((await Promise.all(keys.map((key) => reopened.get(key)))).flat())).toEqual(['kept ']);
  });
});
