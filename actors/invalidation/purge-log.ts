import type { PopId } from '../../protocol/core/ids.ts';
import type { Database, Table, TableWrite } from '../../protocol/core/ports/database.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import {
  LOGGED_PURGE,
  type LoggedPurge,
  MAX_LISTED_BYTES,
  MAX_TARGET_LENGTH,
  type PurgeQuery,
} from '../../protocol/purge/invalidation/purge-log.ts';
import type { Receipts } from '../../protocol/purge/notices/receipts.ts';
import { META } from '../services/storage/meta.ts';

const KEEP_MS = 7 * 86_400_000;
const MAX_PURGES = 50_000;
/** Time after a purge during which acknowledgments are logged with their delay, real ms. */
const OPEN_MS = 10_000;
/** Maximum number of purges that are removed at a time. */
const PRUNE_BATCH = 4_096;

export interface PurgeLogDeps extends Pick<World, 'clock' | 'log'> {
  readonly database: Database;
  readonly receipts: Receipts;
  /** The other PoPs of the cluster, connected or not. */
  roster(): readonly PopId[];
}

/** A purge with the numbers of its notices. */
export type NumberedPurge = Omit<LoggedPurge, 'seq' | 'receipts'> & { readonly seqs: readonly number[] };

/** A recent purge for which acknowledgments are outstanding. */
interface OpenPurge {
  readonly purge: LoggedPurge;
  readonly seqs: readonly number[];
}

/** The purges that this PoP has issued in the last days, and the PoPs that have acknowledged them. */
export class PurgeLog {
  readonly #deps: PurgeLogDeps;
  /** Purges by their position in the log. */
  readonly #table: Table<LoggedPurge>;
  readonly #meta: Table<number>;
  readonly #open = new Map<string, OpenPurge>();
  /** The part of `Receipts.reconciled` that is on disk. */
  readonly #saved = new Map<PopId, number>();
  #position = 0;

  private constructor(deps: PurgeLogDeps) {
    this.#deps = deps;
    this.#table = deps.database.table({ name: 'purgeLog', ...LOGGED_PURGE });
    this.#meta = deps.database.table(META);
  }

  static async open(deps: PurgeLogDeps): Promise<PurgeLog> {
    const log = new PurgeLog(deps);
    for await (const [key] of log.#table.entries({ reverse: true, limit: 1 })) log.#position = Number(key);
    return log;
  }

  /**
   * Logs purges in one write. `known` has the delay of the PoPs that have acknowledged all of them, ms. Never throws, because
   * they are in effect anyway.
   */
  async add(purges: readonly NumberedPurge[], known?: ReadonlyMap<string, number>): Promise<void> {
    const receipts = this.#deps.roster().map((pop) => {
      const afterMs = known?.get(pop);
      return {
        pop,
        acknowledged: afterMs !== undefined,
        afterMs: afterMs === undefined ? null : Math.round(afterMs),
      };
    });
    const writes = purges.map(({ seqs, ...given }): TableWrite<LoggedPurge> => {
      const key = keyOf(++this.#position);
      const target =
        given.target.length > MAX_TARGET_LENGTH
          ? `${given.target.slice(0, MAX_TARGET_LENGTH - 1)}…`
          : given.target;
      const purge = { ...given, target, seq: Math.max(...seqs), receipts };
      return { type: 'put', key, value: this.#update(key, { purge, seqs }) };
    });
    if (writes.length > 0) await this.#table.batch(writes).catch(this.#failed);
  }

  /** Returns purges, newest first, but no more than fit into a reply to a peer. */
  async list({ limit, site, before }: PurgeQuery): Promise<LoggedPurge[]> {
    await this.save();
    const found: LoggedPurge[] = [];
    let bytes = 0;
    for await (const [, purge] of this.#table.entries({ reverse: true })) {
      if (before !== null && purge.at >= before) continue;
      if (site !== null && purge.site !== null && purge.site !== site) continue;
      bytes += LOGGED_PURGE.encode(purge).length;
      if (found.length >= limit || bytes > MAX_LISTED_BYTES) break;
      found.push(await this.#withReconciled(purge));
    }
    return found;
  }

  /** Writes new acknowledgments and removes old purges. Call it at regular intervals. Never throws. */
  async save(): Promise<void> {
    if (this.#position === 0) return;
    try {
      const updates = [...this.#open].map(
        ([key, open]): TableWrite<LoggedPurge> => ({ type: 'put', key, value: this.#update(key, open) }),
      );
      const writes = [...updates, ...(await this.#removals())];
      if (writes.length > 0) await this.#table.batch(writes);
      for (const [pop, seq] of [...this.#deps.receipts.reconciled]) {
        if (this.#saved.get(pop) === seq) continue;
        await this.#meta.put(reconciledKey(pop), seq);
        this.#saved.set(pop, seq);
      }
    } catch (error) {
      this.#failed(error);
    }
  }

  /** Returns a purge with the acknowledgments so far, and keeps it open while more are expected. */
  #update(key: string, { purge, seqs }: OpenPurge): LoggedPurge {
    const receipts = purge.receipts.map((receipt) => {
      const at = this.#deps.receipts.acknowledgedAt(receipt.pop, seqs);
      return at === undefined
        ? receipt
        : { ...receipt, acknowledged: true, afterMs: Math.max(0, Math.round(at - purge.at)) };
    });
    const updated = { ...purge, receipts };
    const isRecent = this.#deps.clock.now() - purge.at < OPEN_MS;
    if (isRecent && receipts.some(({ acknowledged }) => !acknowledged))
      this.#open.set(key, { purge: updated, seqs });
    else this.#open.delete(key);
    return updated;
  }

  /** Adds the PoPs that missed a purge, but have reconciled with this PoP since. */
  async #withReconciled(purge: LoggedPurge): Promise<LoggedPurge> {
    const receipts = purge.receipts.map(async (receipt) => {
      if (receipt.acknowledged) return receipt;
      const seq = this.#saved.get(receipt.pop) ?? (await this.#meta.get(reconciledKey(receipt.pop))) ?? 0;
      return { ...receipt, acknowledged: seq >= purge.seq };
    });
    return { ...purge, receipts: await Promise.all(receipts) };
  }

  async #removals(): Promise<TableWrite<LoggedPurge>[]> {
    const removals: TableWrite<LoggedPurge>[] = [];
    const oldest = this.#deps.clock.now() - KEEP_MS;
    for await (const [key, { at }] of this.#table.entries({ limit: PRUNE_BATCH })) {
      if (at >= oldest && Number(key) > this.#position - MAX_PURGES) break;
      removals.push({ type: 'del', key });
    }
    return removals;
  }

  readonly #failed = (error: unknown): void =>
    this.#deps.log.warn('the list of purges could not be written', { error });
}

const keyOf = (position: number): string => String(position).padStart(16, '0');
const reconciledKey = (pop: PopId): string => `reconciled.${pop}`;
