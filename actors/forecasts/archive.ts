import type { AccuracyTally } from '../../forecasting/demand/accuracy.ts';
import type { PlannerHandle } from '../../forecasting/planner/thread.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { Key16, PopId } from '../../protocol/core/ids.ts';
import type { Table, TableWrite } from '../../protocol/core/ports/database.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { HistoryRow } from '../../protocol/demand/history.ts';
import type { NameArchive } from '../services/names/name-archive.ts';

const SIGNALS_KEY = 'signals';
const WINDOWS_KEY = 'windows';
/**
 * What passes between the threads at once. As a row, a series takes up to 16 times the memory that it has in the
 * history, and clients wait while this thread decodes and encodes it.
 */
const BATCH = { savedSeries: 128, restoredRows: 32 };

export interface DemandTables {
  readonly history: Table<HistoryRow[1]>;
  readonly learned: Table<unknown>;
  readonly accuracy: Table<AccuracyTally>;
}

interface DemandArchiveDeps extends DemandTables, Pick<World, 'log' | 'metrics'> {
  readonly names: Pick<NameArchive, 'keep' | 'forget'>;
}

/** Stores the planner's state, with one row per resource and per accuracy tally. */
export class DemandArchive {
  readonly #deps: DemandArchiveDeps;
  #saving = Promise.resolve();

  constructor(deps: DemandArchiveDeps) {
    this.#deps = deps;
  }

  /** Loads the stored state into the planner. Damaged rows are counted and skipped. */
  async restore(planner: PlannerHandle): Promise<void> {
    const { history, learned, accuracy, log, metrics } = this.#deps;
    const rows: HistoryRow[] = [];
    let [read, refused] = [0, 0];
    for await (const [key, value] of history.entries()) {
      read += 1;
      rows.push([key as Key16, value]);
      if (rows.length === BATCH.restoredRows) refused += await planner.restoreRows(rows.splice(0));
    }
    refused += await planner.restoreRows(rows);
    const tallies: AccuracyTally[] = [];
    for await (const [, tally] of accuracy.entries()) tallies.push(tally);
    const windows = (await learned.get(WINDOWS_KEY)) as [PopId, number, number][] | undefined;
    const signals = await learned.get(SIGNALS_KEY);
    await planner.restore({
      windows: Array.isArray(windows) ? windows : [],
      accuracy: tallies,
      signals,
    });
    if (refused > 0) metrics.count('errors_total', { code: 'STORE_CORRUPT' }, refused);
    log.info('demand history restored', { resources: read - refused, refused });
  }

  /** Writes the changes since the last call, after that one has ended. Never rejects. */
  save(planner: PlannerHandle): Promise<void> {
    this.#saving = this.#saving.then(() => this.#write(planner));
    return this.#saving;
  }

  async #write(planner: PlannerHandle): Promise<void> {
    const { history, learned, accuracy, names, log, metrics } = this.#deps;
    try {
      // Count the rows first, or the loop might never end, because summaries keep changing rows meanwhile.
      for (let left = await planner.changedRowCount(); left > 0;) {
        const rows = await planner.takeChangedRows(BATCH.savedSeries);
        if (rows.length === 0) break;
        await history.batch(writesOf(rows, []));
        left -= rows.length;
      }
      const changes = await planner.changes();
      // Do not wait for names, which may have to come from peers.
      void names.keep(changes.requested);
      void names.forget(changes.gone);
      await history.batch(writesOf([], changes.gone));
      await accuracy.batch(writesOf(changes.accuracy.rows, changes.accuracy.gone));
      await learned.put(WINDOWS_KEY, changes.windows);
      await learned.put(SIGNALS_KEY, changes.signals);
    } catch (error) {
      metrics.count('errors_total', { code: codeOf(error) });
      log.warn('demand history was not saved', { code: codeOf(error) });
    }
  }
}

const writesOf = <V>(rows: readonly (readonly [string, V])[], gone: readonly string[]): TableWrite<V>[] => [
  ...gone.map((key) => ({ type: 'del', key }) as const),
  ...rows.map(([key, value]) => ({ type: 'put', key, value }) as const),
];
