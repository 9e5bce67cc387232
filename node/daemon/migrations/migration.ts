import type { Database, Table, TableName, TableWrite } from '../../../protocol/core/ports/database.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Sites } from '../../../protocol/sites/sites.ts';
import type { Identity } from '../../cluster/identity.ts';
import type { Config } from '../../config/config.ts';

export type MigrationWorld = Pick<World, 'clock' | 'demand' | 'log' | 'metrics'>;

/** What the steps of a migration work with. */
export interface Migration extends MigrationWorld {
  readonly config: Pick<Config, 'dataDir' | 'storage' | 'http'>;
  readonly identity: Pick<Identity, 'self' | 'privateKey'>;
  readonly database: Database;
  /** The sites of the active charter. */
  readonly sites: Sites;
}

/** Rows or files that are converted together and share an fsync. */
const BATCH = 256;
/** Interval between reports of progress, real ms. */
const PROGRESS_MS = 2_000;

/** Opens a table without decoding its rows. Today's decoder would quarantine old ones. */
export const rawTable = (database: Database, name: TableName): Table<Uint8Array> =>
  database.table({ name, encode: (bytes: Uint8Array) => bytes, decode: (bytes) => bytes });

export async function* inBatches<T>(
  items: AsyncIterable<T> | Iterable<T>,
  isFull = (batch: readonly T[]): boolean => batch.length >= BATCH,
): AsyncGenerator<readonly T[]> {
  let batch: T[] = [];
  for await (const item of items) {
    batch.push(item);
    if (!isFull(batch)) continue;
    yield batch;
    batch = [];
  }
  if (batch.length > 0) yield batch;
}

/** Writes each row of `from` to `to` as `convert` returns it. `null` deletes the row, and `undefined` leaves it. */
export async function rewrite<Old, New>(
  from: Table<Old>,
  to: Table<New>,
  convert: (row: Old) => New | null | undefined | Promise<New | null | undefined>,
): Promise<void> {
  for await (const rows of inBatches(from.entries())) {
    const writes: TableWrite<New>[] = [];
    for (const [key, row] of rows) {
      const value = await convert(row);
      if (value !== undefined)
        writes.push(value === null ? { type: 'del', key } : { type: 'put', key, value });
    }
    await to.batch(writes);
  }
}

/** Like `Promise.all`, but no work is left running when it rejects. */
export async function allFinished<T>(work: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(work);
  return Promise.all(work);
}

/** Returns a function that counts finished items, and logs the progress at regular intervals. */
export function progress(
  { clock, log }: MigrationWorld,
  what: string,
  total: number,
): (items: number) => void {
  const startedAt = clock.monotonic();
  let reportedAt = Number.NEGATIVE_INFINITY;
  let done = 0;
  return (items) => {
    done += items;
    const now = clock.monotonic();
    if (now - reportedAt < PROGRESS_MS && done < total) return;
    reportedAt = now;
    const secondsLeft = Math.ceil(((now - startedAt) * (total - done)) / done / 1_000);
    log.info(`migrating ${what}`, { done, total, percent: Math.floor((100 * done) / total), secondsLeft });
  };
}
