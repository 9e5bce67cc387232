import { createHash } from 'node:crypto';
import { systemClock } from '../../../node/platform/clock.ts';
import { openDirectory } from '../../../node/storage/disk.ts';
import { DiskSet } from '../../../node/storage/disks/disk-set.ts';
import { SegmentStore } from '../../../node/storage/segments/store.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { usePolicy } from '../../support/entry-policy.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';

/** Number of keys in the kill test. */
export const RESOURCES = 4_000;

export const keyOf = (resource: number): Key16 =>
  createHash('sha256').update(String(resource)).digest('hex').slice(0, 32) as Key16;

/** Up to 4 kB that cannot be compressed. */
export const bodyOf = (version: number): Buffer =>
  createHash('shake256', { outputLength: 200 + (version % 4_000) })
    .update(String(version))
    .digest();

/** Opens a store that is too small for all resources, so that the cleaner runs constantly. */
export async function openTestStore(directory: string): Promise<SegmentStore> {
  return SegmentStore.open({
    folders: [await openDirectory(directory)],
    clock: systemClock,
    log: silentLog,
    metrics: new CountingMetrics(),
    secret: new Uint8Array(32),
    capacity: 10_000,
    random: seededRandom(1),
    disks: new DiskSet([6 * 2 ** 20]),
    policy: usePolicy,
  });
}
