import { randomBytes } from 'node:crypto';
import { beforeEach, describe, expect, it } from 'vitest';
import { logName } from '../../../node/storage/segments/segment.ts';
import { SegmentStore, type SegmentStoreOptions } from '../../../node/storage/segments/store.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { Disk } from '../../../protocol/core/ports/disk.ts';
import type { Entry } from '../../../protocol/core/ports/entries.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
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

const openDisk = (): Disk =>
  virtual.open({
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

async function open(options: Partial<SegmentStoreOptions> = {}): Promise<SegmentStore> {
  const store = await SegmentStore.open({
    disk: options.disk ?? openDisk(),
    clock,
    log: silentLog,
    metrics,
    random,
    secret: new Uint8Array(32),
    capacity: 10_000,
    budgetBytes: 64 << 20,
    policy: usePolicy,
    ...options,
  });
  while (store.countOf('0'.repeat(32) as Key16) > 0) await clock.advance(1);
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

  it('frees the space of replaced entries before it evicts an entry or a blob', async () => {
    const budgetBytes = 2 << 20;
    const evicted: string[] = [];
    const policy = {
      ...usePolicy,
      removed: () => void evicted.push('entry'),
      evictElsewhere: async () => evicted.push('blob') < 0,
    };
    const store = await open({ budgetBytes, policy });
    const keys = Array.from({ length: 40 }, () => randomBytes(16).toString('hex'));
    for (const key of keys) await store.put(key, text('once'), randomBytes(10_000));
    // Each refresh of a response with a short lifetime writes it again.
    for (let n = 0; n < 600; n += 1) await store.put(keys[n % 10]!, text('again'), randomBytes(10_000));
    expect(store.bytes).toBeLessThanOrEqual(budgetBytes);
    expect(await store.evictBelow(0)).toBe(true);
    expect([store.count, evicted]).toEqual([40, []]);
    await store.close();
  });

  it.each([
    { segments: 3_990, kept: ['record body'] },
    { segments: 4_094, kept: ['record body'] },
    { segments: 4_200, kept: [] },
  ])('cleans a log of $segments segments within its budget', async ({ segments, kept }) => {
    const before = await open();
    for (let n = 0; n < 3; n += 1) await before.put(PAGE, text('record'), text('body'));
    await before.close();
    const disk = openDisk();
    for (let number = 2; number <= segments; number += 1) await disk.open(logName(number));
    const logs = async () => [...(await disk.files()).keys()].filter((name) => name.endsWith('.log'));
    const store = await open({ disk, budgetBytes: 8 << 20 });
    await expect.poll(async () => (await logs()).length).toBeLessThanOrEqual(4_000);
    for (let n = 0; n < 40; n += 1) await store.put(IMAGE, text('again'), randomBytes(60_000));
    expect(textsOf(await store.get(PAGE))).toEqual(kept);
    await store.close();
    expect(await logs()).toHaveLength(4_000);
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
    expect(names.filter((name) => name.endsWith('.index'))).toEqual(
      names.filter((name) => name.endsWith('.log')).map((name) => name.replace('.log', '.index')),
    );
  });

  it('finds marked entries without reading the others, and never evicts them', async () => {
    const store = await open({ budgetBytes: 4 << 20 });
    await store.put(PAGE, text('large'), new Uint8Array(), { isMarked: true });
    for (let n = 0; n < 3_000; n += 1)
      await store.put(randomBytes(16).toString('hex'), text('small'), randomBytes(3_000));
    const found: Entry[] = [];
    let read = 0;
    for await (const { entries, bytes } of store.scan({ isMarked: true })) {
      found.push(...entries);
      read += bytes;
    }
    expect(textsOf(found)).toEqual(['large ']);
    expect(read).toBeLessThan(1_000);
    await store.close();
  });

  it('stops cleaning and turns to the owner if only marked entries are left', async () => {
    const requested: number[] = [];
    const evictElsewhere = async (utility: number) => {
      requested.push(utility);
      return false;
    };
    const store = await open({ budgetBytes: 1 << 20, policy: { ...usePolicy, evictElsewhere } });
    for (let n = 0; n < 100; n += 1)
      await store.put(randomBytes(16).toString('hex'), randomBytes(10_000), text(''), { isMarked: true });
    await store.close();
    expect(requested).toContain(Number.POSITIVE_INFINITY);
  });
});

describe('Deleting by record', () => {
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
