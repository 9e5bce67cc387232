import { codeOf } from '../../../protocol/core/errors.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';

const KEY = 'worth';

export interface UtilityArchiveDeps extends Pick<World, 'log' | 'metrics'> {
  readonly learned: Table<unknown>;
  /** Yields to the event loop. */
  yieldTurn(): Promise<void>;
}

/** Saves the utility of replicas. Without it, eviction would be random after a restart. */
export class UtilityArchive {
  readonly #deps: UtilityArchiveDeps;

  constructor(deps: UtilityArchiveDeps) {
    this.#deps = deps;
  }

  /** Restores the last snapshot. Counts and ignores a damaged one. */
  async restore(utility: ReplicaUtility): Promise<void> {
    const { learned, log, metrics } = this.#deps;
    const saved = await learned.get(KEY);
    if (saved === undefined) return;
    try {
      utility.restore(saved);
    } catch (error) {
      metrics.count('errors_total', { code: codeOf(error) });
      log.warn('the saved demand is damaged; all replicas have the same utility until clients return', {
        reason: String(error),
      });
    }
  }

  /** Saves a snapshot taken at demand time `now`, ms. `utility` must not change meanwhile. Never rejects. */
  async save(utility: ReplicaUtility, now: number): Promise<void> {
    const { learned, log, metrics, yieldTurn } = this.#deps;
    try {
      const saving = utility.save(now);
      let step = saving.next();
      for (; !step.done; step = saving.next()) await yieldTurn();
      await learned.put(KEY, step.value);
    } catch (error) {
      metrics.count('errors_total', { code: codeOf(error) });
      log.warn('the demand for replicas was not saved', { code: codeOf(error) });
    }
  }
}
