// Fills the stores of stopped caches, which would take hours over HTTP. Each has fetched one file itself, and that is
// the pattern for the others.
import { hash } from 'node:crypto';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { REPLICA_RECORD } from '../../../actors/services/storage/tables.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { openDirectory } from '../../../node/storage/disk.ts';
import { DiskSet } from '../../../node/storage/disks/disk-set.ts';
import { SegmentStore } from '../../../node/storage/segments/store.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { forEachOf } from '../../../protocol/core/ports/waiting.ts';
import { usePolicy } from '../../support/entry-policy.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';

/** The files of one store. All paths have one length, and so have all bodies. The first file is the pattern. */
export interface Stock {
  readonly files: number;
  pathOf(at: number): string;
  bodyOf(path: string): Buffer;
  tagOf?(path: string): string;
}

/** A little more than a record takes on disk, from which the size of the segments follows. */
const RECORD_BYTES = 700;
/** The budget at which a log is full, relative to its size: the evictor keeps two of 64 segments free. */
const FULL = 1.033;
const DAY_MS = 86_400_000;
const SHUFFLING_PRIME = 179_424_673;

/** Returns the budget at which the store is full, bytes. */
export async function fillPresage(
  dataDir: string,
  { host, secret }: { readonly host: string; readonly secret: Uint8Array },
  { files, pathOf, bodyOf, tagOf }: Stock,
): Promise<number> {
  const random = seededRandom(1);
  const store = await SegmentStore.open({
    folders: [await openDirectory(join(dataDir, 'responses'))],
    disks: new DiskSet([files * (bodyOf(pathOf(0)).length + RECORD_BYTES)]),
    clock: systemClock,
    log: silentLog,
    metrics: new CountingMetrics(),
    random,
    secret: new Uint8Array(32),
    capacity: 2 * files,
    // The last uses are spread over the past day.
    policy: { ...usePolicy, now: () => Date.now() - DAY_MS * random.float() },
  });
  await store.loaded;
  const [entry] = await store.get(key16Of((host + pathOf(0)) as ResourceKey, secret));
  const { provenance: _, ...pattern } = REPLICA_RECORD.decode(entry!.record);
  // In order, the most popular files would fill the oldest segment, which is evicted before any has a count.
  const paths = Array.from({ length: files - 1 }, (_, at) =>
    pathOf(1 + ((at * SHUFFLING_PRIME) % (files - 1))),
  );
  await forEachOf(paths, 256, (path) => {
    const [key, body] = [(host + path) as ResourceKey, bodyOf(path)];
    const tags = tagOf ? [tagOf(path)] : [];
    const replica = { ...pattern, key, key16: key16Of(key, secret), content: chunkHashOf(body), tags };
    return store.put(replica.key16, REPLICA_RECORD.encode(replica), body);
  });
  await store.close();
  return Math.ceil(FULL * store.bytes);
}

/** The file in a cache with `levels=2` whose keys are paths. */
export function nginxFileOf(home: string, path: string): string {
  const name = hash('md5', path);
  return join(home, 'cache', name.slice(-2), name);
}

/** A file of nginx has the checksum of its key, the key, the headers and the body. */
export function fillNginx(home: string, { files, pathOf, bodyOf }: Stock): void {
  for (let folder = 0; folder < 256; folder += 1)
    mkdirSync(join(home, 'cache', folder.toString(16).padStart(2, '0')), { recursive: true });
  const entry = readFileSync(nginxFileOf(home, pathOf(0)));
  const checksumAt = entry.indexOf(new Uint8Array(Uint32Array.of(crc32(pathOf(0))).buffer));
  const [keyAt, bodyAt] = [entry.indexOf(pathOf(0)), entry.length - bodyOf(pathOf(0)).length];
  for (let at = 1; at < files; at += 1) {
    const path = pathOf(at);
    entry.writeUInt32LE(crc32(path), checksumAt);
    entry.write(path, keyAt);
    entry.set(bodyOf(path), bodyAt);
    writeFileSync(nginxFileOf(home, path), entry);
  }
}
