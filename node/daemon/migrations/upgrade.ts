import { META } from '../../../actors/services/storage/meta.ts';
import { genesis8 } from '../../../protocol/cluster/membership/genesis.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { ActiveCharter } from '../../cluster/charter.ts';
import type { Identity } from '../../cluster/identity.ts';
import type { Config } from '../../config/config.ts';
import { diskError } from '../../storage/blobs/files.ts';
import { OldBlobs } from './blobs.ts';
import { migrateDemand } from './demand.ts';
import { FORMAT, newerFormat, readFormats, writeFormats } from './formats.ts';
import { type Migration, type MigrationWorld, rawTable, rewrite } from './migration.ts';
import { OldPurges } from './purges.ts';
import { migrateResponses } from './responses.ts';

// Migration of the data directory at startup. Discarding an old directory would send all traffic to the origin and
// forget acknowledged purges. A cache may fill most of its disk, so it is converted in place.
//
// A PoP of the first release is upgraded. `checkFormat` finds data without a format number, and `migrate` converts
// blobs, responses, purges and demand history. The power fails halfway. The next start still finds no number, and runs
// the steps again.
//
// - Every step recognizes the work that it has done, and the format is recorded last.
// - A directory with a newer format is refused.
// - The earlier release cannot take over afterwards, so the daemon runs `preflight` first.
// - The PoP serves no client before the migration has ended.

/**
 * Returns whether the data directory needs `migrate`, and otherwise records its format. Throws `STORE_FORMAT` if this
 * release cannot read it.
 */
export async function checkFormat(
  dataDir: string,
  database: Database,
  { log }: Pick<MigrationWorld, 'log'>,
): Promise<'current' | 'old'> {
  const meta = database.table(META);
  const found = await meta.get('format');
  if (found === undefined) {
    if (await isOfFirstRelease(dataDir, database)) return 'old';
    await meta.put('format', FORMAT, { sync: true });
  } else if (found > FORMAT) throw newerFormat(dataDir, { part: 'data', found, known: FORMAT });
  else if (found < FORMAT)
    throw new PresageError(
      'STORE_FORMAT',
      `${dataDir} has format ${found}, which no release of Presage wrote`,
    );
  await writeFormats(dataDir, log);
  return 'current';
}

/** The first release stated no format. Neither does a new directory, nor one whose row `format` was damaged. */
async function isOfFirstRelease(dataDir: string, database: Database): Promise<boolean> {
  for await (const _ of rawTable(database, 'replicas').entries({ limit: 1 })) return true;
  const meta = database.table(META);
  const isLater = (await readFormats(dataDir)) !== undefined || (await meta.get('sites')) !== undefined;
  return !isLater && (await meta.get('incarnation')) !== undefined;
}

/** Converts a data directory of the first release in place. Throws `CONFIG_INVALID` or `STORE_*`. */
export async function migrate(
  config: Pick<Config, 'dataDir' | 'storage' | 'http' | 'cluster'>,
  identity: Identity,
  database: Database,
  world: MigrationWorld,
): Promise<void> {
  const { clock, log, metrics } = world;
  const { dataDir } = config;
  await refuseStandalone(dataDir, identity, database);
  const startedAt = clock.monotonic();
  log.info('migrating the data directory of an earlier release; it is safe to stop and start again', {
    dataDir,
  });
  const trust = identity.membership;
  const charters = await ActiveCharter.open(
    { own: trust?.charter ?? identity.charter, trust, file: config.cluster.charter, isRevoked: () => false },
    { clock, database, log, metrics },
  );
  const migration: Migration = { ...world, config, identity, database, sites: new Sites(charters.current()) };
  try {
    const purges = await OldPurges.read(migration);
    const blobs = await OldBlobs.open(migration);
    await blobs.convertLarge();
    // The responses are checked against the old purges, so those are replaced afterwards.
    await migrateResponses(migration, purges, blobs);
    await blobs.removeSmall();
    await purges?.migrate();
    await migrateDemand(migration);
    // The consensus state is hashed and signed, so it starts again. The other tables have no successor.
    for (const name of ['agreement', 'tags', 'textRecords', 'renamedBlobs'] as const)
      await rewrite(rawTable(database, name), rawTable(database, name), () => null);
  } catch (error) {
    const { code, message, data } = diskError(error, dataDir);
    throw new PresageError(
      code,
      `the migration has stopped, and continues at the next start: ${message}`,
      data,
      error,
    );
  }
  await database.table(META).put('format', FORMAT, { sync: true });
  await writeFormats(dataDir, log);
  log.info('the data directory is migrated', { tookMs: Math.round(clock.monotonic() - startedAt) });
}

/** Without its key, a member of a cluster would lose its purges and private responses, just for a missing `--config`. */
async function refuseStandalone(dataDir: string, identity: Identity, database: Database): Promise<void> {
  const { membership, cluster } = identity;
  if (membership || !cluster) return;
  for await (const [key] of rawTable(database, 'agreement').entries({ limit: 1 })) {
    if (key.startsWith(genesis8(cluster.genesis))) return;
    throw new PresageError(
      'CONFIG_INVALID',
      `${dataDir} must be migrated with the key that it was last used with, but cluster.certificate is not set: ` +
        'start with the earlier configuration, or choose another directory with --data-dir',
    );
  }
}
