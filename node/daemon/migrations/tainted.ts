import { META } from '../../../actors/services/storage/meta.ts';
import { coded } from '../../../protocol/core/errors.ts';
import { type Replica, SHARING_RULES } from '../../../protocol/core/replica.ts';
import { hasClearCredentials } from '../../../protocol/replication/provenance/tainted.ts';
import type { Store } from '../../storage/storage.ts';
import type { MigrationWorld } from './migration.ts';

/** The row of `META` with the edition of `SHARING_RULES` for which this migration has ended. */
const DONE = 'sharingRules';
/** Interval between two lines about the progress, real ms. */
const PROGRESS_MS = 10_000;

/**
 * Deletes the tainted replicas of earlier releases. They are never loaded, so the PoP serves clients meanwhile. Never
 * rejects. After a crash or a failure, the next start repeats it, and also finds the credentials in deleted records.
 */
export async function eraseTainted(
  { database, replicas, trust }: Pick<Store, 'database' | 'replicas' | 'trust'>,
  { clock, log }: Pick<MigrationWorld, 'clock' | 'log'>,
): Promise<void> {
  const found = { slices: 0, variants: 0 };
  const matches = (replica: Replica): boolean => {
    if (!trust.isTainted(replica)) return false;
    found[hasClearCredentials(replica) ? 'variants' : 'slices'] += 1;
    return true;
  };
  try {
    const meta = database.table(META);
    if ((await meta.get(DONE)) === SHARING_RULES) return;
    let reportedAt = clock.monotonic();
    for await (const _ of replicas.deleteWhere(matches)) {
      if (clock.monotonic() < reportedAt + PROGRESS_MS) continue;
      reportedAt = clock.monotonic();
      log.info('searching the store for unsafe responses of an earlier release', found);
    }
    // A deleted record stays in its segment, and an idle store would keep that for years.
    if (found.variants > 0) await replicas.compact();
    await meta.put(DONE, SHARING_RULES);
    if (found.variants + found.slices > 0)
      log.info('unsafe responses of an earlier release are erased', found);
  } catch (error) {
    const { code, message: reason } = coded(error, 'STORE_IO');
    if (code !== 'CANCELLED')
      log.warn('unsafe responses of an earlier release stay on the disk until the next start', {
        code,
        reason,
      });
  }
}
