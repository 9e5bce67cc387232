import { randomBytes } from 'node:crypto';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { systemClock } from '../../node/platform/clock.ts';
import { openDirectory } from '../../node/storage/disk.ts';
import { openLevel } from '../../node/storage/level.ts';
import { SegmentStore } from '../../node/storage/segments/store.ts';
import type { Key16 } from '../../protocol/ids.ts';
import type { TableSpec } from '../../protocol/ports/database.ts';
import { seededRandom } from '../../protocol/ports/random.ts';
import { collectGarbage } from '../collect-garbage.ts';
import { usePolicy } from '../entry-policy.ts';
import { CountingMetrics, silentLog } from '../step-clock.ts';

/** Objects in the full store. `PRESAGE_OBJECTS=10000000` needs 17 GB of disk. */
const OBJECTS = Number(process.env.PRESAGE_OBJECTS ?? 1_000_000);
const RECORD = randomBytes(400);
const BODY = randomBytes(1_000);
const OBJECT_BYTES = RECORD.length + BODY.length;
/** Budget for each object: its header and padding, and room for the cleaner. */
const BUDGET_PER_OBJECT = 1_650;
/** Number of concurrent operations. */
const CONCURRENCY = 64;
const READS = 200_000;
const DELETIONS = 100_000;
const PEER_OBJECTS = 100_000;

const random = seededRandom(1);

/** Returns a uniformly distributed key, as the hash table requires. */
function keyOf(n: number): Key16 {
  let word = n + 1;
  let key = '';
  for (let i = 0; i < 4; i += 1) {
    word = Math.imul(word ^ (word >>> 16), 0x45d9f3b) + 0x9e3779b9 * (i + 1);
    key += ((word ^ (word >>> 15)) >>> 0).toString(16).padStart(8, '0');
  }
  return key as Key16;
}

const open = async (directory: string) =>
  SegmentStore.open({
    ...{ disk: await openDirectory(directory), clock: systemClock, log: silentLog },
    ...{ metrics: new CountingMetrics(), secret: new Uint8Array(32), random },
    capacity: OBJECTS,
    budgetBytes: OBJECTS * BUDGET_PER_OBJECT,
    policy: usePolicy,
  });

/** Runs `work` for the numbers from `from` to `to`, several at the same time. */
async function each(from: number, to: number, work: (n: number) => Promise<unknown>): Promise<void> {
  let next = from;
  const worker = async () => {
    while (next < to) await work(next++);
  };
  await Promise.all(Array.from({ length: CONCURRENCY }, worker));
}

interface Measurement {
  readonly perSecond: number;
  /** CPU time per operation, µs, which depends least on other load. */
  readonly cpuUs: number;
  readonly stallMs: number;
  readonly writtenBytes: number;
}

async function measure(count: number, work: () => Promise<unknown>): Promise<Measurement> {
  const delay = monitorEventLoopDelay({ resolution: 1 });
  const writtenBefore = await field('/proc/self/io', 'wchar');
  const cpuBefore = process.cpuUsage();
  const began = performance.now();
  delay.enable();
  await work();
  delay.disable();
  const { user, system } = process.cpuUsage(cpuBefore);
  return {
    cpuUs: Math.round((user + system) / count),
    perSecond: Math.round((1000 * count) / (performance.now() - began)),
    stallMs: Math.round(delay.max / 1e6),
    writtenBytes: (await field('/proc/self/io', 'wchar')) - writtenBefore,
  };
}

async function field(file: string, name: string): Promise<number> {
  const line = (await readFile(file, 'utf8')).split('\n').find((text) => text.startsWith(`${name}:`));
  return Number(line?.split(/\s+/)[1] ?? 0);
}

async function privateBytes(): Promise<number> {
  collectGarbage();
  const file = '/proc/self/smaps_rollup';
  return 1024 * ((await field(file, 'Private_Dirty')) + (await field(file, 'Private_Clean')));
}

/** Measures the reference: stores per second with LevelDB. */
async function levelStores(directory: string): Promise<number> {
  const database = await openLevel(directory, { log: silentLog, metrics: new CountingMetrics() });
  const spec: TableSpec<Uint8Array> = { name: 'learned', encode: (value) => value, decode: (bytes) => bytes };
  const table = database.table(spec);
  const value = Buffer.concat([RECORD, BODY]);
  const { perSecond } = await measure(PEER_OBJECTS, () =>
    each(0, PEER_OBJECTS, (n) => table.put(keyOf(n), value, { sync: n % CONCURRENCY === 0 })),
  );
  await database.close();
  return perSecond;
}

/** Measures the store for responses up to 64 KiB when it is full, so that each new object evicts an old one. */
export async function run(_options: { json: boolean }) {
  const directory = await mkdtemp(join(tmpdir(), 'presage-bench-'));
  try {
    const peer = await levelStores(join(directory, 'level'));
    const data = join(directory, 'segments');
    const filling = await open(data);
    await each(0, OBJECTS, (n) => filling.put(keyOf(n), RECORD, BODY));
    const more = Math.ceil(OBJECTS / 4);
    const stores = await measure(more, () =>
      each(OBJECTS, OBJECTS + more, (n) => filling.put(keyOf(n), RECORD, BODY)),
    );
    await filling.close();

    const before = await privateBytes();
    const began = performance.now();
    const store = await open(data);
    const readyMs = performance.now() - began;
    const loading = await measure(1, () => store.loaded);
    const loadedMs = performance.now() - began;
    const memory = ((await privateBytes()) - before) / store.count;
    let found = 0;
    const reads = await measure(READS, () =>
      each(0, READS, async () => {
        const entries = await store.get(keyOf(Math.floor(random.float() * (OBJECTS + more))));
        found += entries.length;
      }),
    );
    const deletions = await measure(DELETIONS, () =>
      each(OBJECTS, OBJECTS + DELETIONS, (n) => store.delete(keyOf(n))),
    );
    const { count } = store;
    await store.close();
    return {
      ...{ name: 'store', unit: 'stores/s', ours: stores.perSecond, peer, ratio: stores.perSecond / peer },
      runs: [stores.perSecond],
      rows: {
        ...{ objects: count, memoryBytesPerObject: Math.round(memory), readyMs: Math.round(readyMs) },
        ...{ loadedMs: Math.round(loadedMs), loadingStallMs: loading.stallMs },
        ...{ storesPerSecond: stores.perSecond, storeCpuUs: stores.cpuUs, storeStallMs: stores.stallMs },
        writtenPerStoredByte: stores.writtenBytes / (more * OBJECT_BYTES),
        ...{ readsPerSecond: reads.perSecond, readCpuUs: reads.cpuUs, foundShare: found / READS },
        ...{ deletionsPerSecond: deletions.perSecond, deletionStallMs: deletions.stallMs },
      },
    };
  } finally {
    await rm(directory, { recursive: true, force: true });
  }
}
