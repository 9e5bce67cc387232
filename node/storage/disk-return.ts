import { join } from 'node:path';
import { MissedWrites } from '../../actors/invalidation/missed-writes.ts';
import type { PurgeArchive } from '../../actors/invalidation/purge-archive.ts';
import { META } from '../../actors/services/storage/meta.ts';
import type { ReplicaStore } from '../../actors/services/storage/replicas.ts';
import { ofRecords } from '../../actors/services/storage/tables.ts';
import type { Database } from '../../protocol/core/ports/database.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { PurgeSet } from '../../protocol/purge/invalidation/purge-set.ts';
import { directoryAt } from './disk.ts';
import type { DiskRoster, ReturningDisk } from './open-disks.ts';
import type { SegmentStore } from './segments/store.ts';

// A disk that returns must not bring back a response that was purged or written meanwhile. At a start, the PoP loads the
// missed purges into memory before it serves. A running PoP has forgotten the old ones, and clients read each entry as soon
// as the table has it. So it first deletes from the disk what those purges match, and skips written URLs while it loads.
//
// The roll lists the disk as away until all that is durable, so a crash only repeats the work.

/** Applies to the disks that are back at a start what they have missed besides purges. */
export async function catchUp(
  roster: DiskRoster,
  replicas: ReplicaStore,
  database: Database,
  log: Log,
): Promise<MissedWrites> {
  const missed = await MissedWrites.open(database, roster, log);
  if (roster.returned.length > 0) {
    await missed.applyTo(replicas);
    // A site may have become private or forbidden meanwhile, which `obeyCharter` must look for again.
    await database.table(META).del('sites');
    log.info('disks have returned', { paths: roster.returned.map(({ path }) => path) });
    roster.admit();
  }
  await missed.prune();
  return missed;
}

interface Running {
  readonly segments: SegmentStore;
  readonly archive: PurgeArchive;
  readonly missedWrites: MissedWrites;
  readonly replicas: ReplicaStore;
  readonly database: Database;
  obey(): Promise<void>;
}

/** Takes a disk back into a running store. `missed` is an empty set for its purges. Throws why it cannot. */
export async function takeBack(
  { disk, path, prepare, isRemembered, admit }: ReturningDisk,
  missed: PurgeSet,
  { segments, archive, missedWrites, replicas, database, obey }: Running,
): Promise<void> {
  const folder = directoryAt(join(path, 'responses'));
  await segments.attach(disk, folder, async () => {
    await prepare(() => archive.reaches(folder, missed));
    return {
      isPurged:
        missed.size > 0
          ? ofRecords((replica) => missed.covers(replica.fence, replica) !== 'valid')
          : undefined,
      isWritten: (tag) => missedWrites.hasTag(tag) || !isRemembered(),
      restored: (tag) => replicas.catalogue.changedOnDisk(tag),
    };
  });
  // This marks the disk as up to date.
  await archive.forget([]);
  await database.table(META).del('sites');
  admit();
  replicas.onAnnounce();
  await missedWrites.prune();
  void obey();
  void replicas.searchUnused();
}
