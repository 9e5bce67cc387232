import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { monitorEventLoopDelay } from 'node:perf_hooks';
import { REPLICA_RECORD } from '../../../actors/services/storage/tables.ts';
import { loadIdentity } from '../../../node/cluster/identity.ts';
import { loadConfig } from '../../../node/config/config.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { openDirectory } from '../../../node/storage/disk.ts';
import { DiskSet } from '../../../node/storage/disks/disk-set.ts';
import { openLevel } from '../../../node/storage/level.ts';
import { SegmentStore } from '../../../node/storage/segments/store.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import type { TableSpec } from '../../../protocol/core/ports/database.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { startDaemon } from '../../e2e/daemon.ts';
import { usePolicy } from '../../support/entry-policy.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { startOrigin } from '../http-servers.ts';
import { say } from '../processes.ts';
import { groupOf, HOST, measureDaemon, pathOf, procField } from './daemon.ts';
import { hitRatios } from './hit-ratio.ts';

/** Objects in the full store. `STORE_OBJECTS=10000000` needs 14 GB of disk. */
const OBJECTS = Number(process.env.STORE_OBJECTS ?? 1_000_000);
const BODY = randomBytes(1_000);
/** Budget for each object: its header and padding, and room for the cleaner. */
const BUDGET_PER_OBJECT = 1_400;
/** Number of concurrent operations. */
const CONCURRENCY = 64;
const READS = 100_000;
/** Objects that are stored after the store is full. */
const EVICTING = Math.min(OBJECTS, 1_000_000);
const PEER_OBJECTS = 100_000;

const random = seededRandom(1);

/** Returns a function that creates entry `n` as the standalone daemon of `dataDir` would store it. */
async function entriesOf(dataDir: string, origin: string) {
  const now = Date.now();
  const { self, charter } = await loadIdentity(loadConfig({ flags: { 'data-dir': dataDir, origin } }), now);
  const { id: site, secret } = charter.sites[0]!;
  const content = chunkHashOf(BODY);
  const headers = Object.entries({
    'content-type': 'application/octet-stream',
    'cache-control': 'max-age=86400',
    date: new Date(now).toUTCString(),
  });
  return (n: number) => {
    const key = `${HOST}${pathOf(n)}` as ResourceKey;
    const key16 = key16Of(key, secret);
    const record = REPLICA_RECORD.encode({
      key,
      key16,
      site,
      content,
      headers,
      variant: '',
      status: 200,
      size: BODY.length,
      tags: [groupOf(n)],
      requestedAt: now,
      receivedAt: now,
      fence: new Map(),
      version: { time: now, counter: 0, pop: self },
      source: 'client',
      group: 0,
      rules: 0,
    });
    return { key16, record };
  };
}
type EntryOf = Awaited<ReturnType<typeof entriesOf>>;

const open = async (directory: string) =>
  SegmentStore.open({
    folders: [await openDirectory(directory)],
    clock: systemClock,
    log: silentLog,
    metrics: new CountingMetrics(),
    secret: new Uint8Array(32),
    random,
    capacity: OBJECTS,
    disks: new DiskSet([OBJECTS * BUDGET_PER_OBJECT]),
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
  const writtenBefore = await procField('/proc/self/io', 'wchar');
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
    writtenBytes: (await procField('/proc/self/io', 'wchar')) - writtenBefore,
  };
}

/** Removes the files of a directory from the page cache. */
async function makeCold(directory: string): Promise<void> {
  for (const name of await readdir(directory)) {
    const file = join(directory, name);
    const { status } = spawnSync('dd', [`if=${file}`, 'iflag=nocache', 'count=0', 'status=none']);
    // The cleaner of an open store may have deleted the file.
    if (status !== 0 && existsSync(file)) throw new Error(`dd cannot remove ${file} from the page cache`);
  }
}

/** Measures the reference: stores per second with LevelDB. */
async function levelStores(directory: string, entryOf: EntryOf): Promise<number> {
  const database = await openLevel(directory, { log: silentLog, metrics: new CountingMetrics() });
  const spec: TableSpec<Uint8Array> = { name: 'learned', encode: (value) => value, decode: (bytes) => bytes };
  const table = database.table(spec);
  const { perSecond } = await measure(PEER_OBJECTS, () =>
    each(0, PEER_OBJECTS, (n) => {
      const { key16, record } = entryOf(n);
      return table.put(key16, Buffer.concat([record, BODY]), { sync: n % CONCURRENCY === 0 });
    }),
  );
  await database.close();
  return perSecond;
}

/** Measures the store for responses up to 64 KiB when it is full, so that each new object evicts an old one. */
export async function run(_options: { json: boolean }) {
  const directory = await mkdtemp(join(tmpdir(), 'presage-bench-'));
  const origin = await startOrigin();
  try {
    const dataDir = join(directory, 'pop');
    const segments = join(dataDir, 'responses');
    const limits = ['--storage-objects', `${OBJECTS}`, '--storage-budget', `${OBJECTS * BUDGET_PER_OBJECT}B`];
    const flags = ['--origin', origin.url, '--storage-max-object', '1MiB', ...limits];
    await (await startDaemon(dataDir, flags)).stop();
    const entryOf = await entriesOf(dataDir, origin.url);
    const peer = await levelStores(join(directory, 'level'), entryOf);

    say(`storing ${OBJECTS} responses`);
    const store = await open(segments);
    const put = (n: number) => {
      const { key16, record } = entryOf(n);
      return store.put(key16, record, BODY);
    };
    await each(0, OBJECTS, put);
    const end = OBJECTS + EVICTING;
    const stores = await measure(EVICTING, () => each(OBJECTS, end, put));
    const writtenPerStoredByte =
      stores.writtenBytes / (EVICTING * (entryOf(end).record.length + BODY.length));
    const keys = Array.from({ length: READS }, () => entryOf(Math.floor(random.float() * end)).key16);
    const stored = keys.filter((key) => store.countOf(key) > 0);
    await makeCold(segments);
    const coldReads = await measure(stored.length, () =>
      each(0, stored.length, (n) => store.get(stored[n]!)),
    );
    const objects = store.count;
    await store.close();
    say(JSON.stringify({ objects, stores, writtenPerStoredByte, coldReads }));

    await makeCold(segments);
    const daemon = await measureDaemon(dataDir, flags, objects, end);
    say(JSON.stringify(daemon));
    const hitRatio = await hitRatios(directory);
    say(JSON.stringify(hitRatio));
    return {
      name: 'store',
      unit: 'stores/s',
      ours: stores.perSecond,
      peer,
      ratio: stores.perSecond / peer,
      runs: [stores.perSecond],
      rows: { objects, stores, writtenPerStoredByte, coldReads, daemon, hitRatio },
    };
  } finally {
    origin.process.kill();
    await rm(directory, { recursive: true, force: true });
  }
}
