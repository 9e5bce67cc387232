import * as v from 'valibot';
import { codeOf, type ErrorCode, PresageError } from '../../protocol/core/errors.ts';
import {
  type Database,
  RECOVER_MS,
  type Table,
  type TableSpec,
  type TableWrite,
} from '../../protocol/core/ports/database.ts';
import type { Disk } from '../../protocol/core/ports/disk.ts';
import { sleep } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { decode, encode, type MessageSpec } from '../../protocol/core/wire/codec.ts';
import { bytes, uint } from '../../protocol/core/wire/schemas.ts';
import { Absence } from '../../protocol/purge/notices/absence.ts';
import { Ledger, type LedgerOptions } from '../../protocol/purge/notices/ledger.ts';
import {
  MAX_NOTICE_BYTES,
  type Notice,
  SIGNATURE_BYTES,
  type UnverifiedNotice,
  unverifiedOf,
} from '../../protocol/purge/notices/notice.ts';
import { Witness } from '../services/storage/witness.ts';

/** Key of the summary, after those of all notices. */
const SUMMARY = '~';
/** The witnessed sum of this PoP's purges while notices are missing. It matches no set of purges. */
const UNKNOWN_SUM = 2n ** 64n - 1n;
/** Content that is evicted when the disk is full, bytes. The database needs half of it to recover. */
const EVICTED_BYTES = 16 << 20;

/** Number of notices on disk and the exclusive or of their ids, by which a lost notice is detected. */
interface Summary {
  readonly count: number;
  readonly sum: bigint;
  /** Number of writes so far. */
  readonly generation: number;
  /** Whether an earlier loss is not repaired yet. */
  readonly damaged: boolean;
}
type Row = UnverifiedNotice | Summary;

/** `[bytes, signature]` of a notice, or `[count, sum, generation, damaged]` */
const ROW = {
  name: 'notice row',
  maxBytes: 2 * MAX_NOTICE_BYTES,
  depth: 1,
  elements: 8,
  schema: v.union([
    v.strictTuple([bytes(MAX_NOTICE_BYTES), bytes(SIGNATURE_BYTES, SIGNATURE_BYTES)]),
    v.strictTuple([uint(), bytes(8, 8), uint(), v.boolean()]),
  ]),
} satisfies MessageSpec<v.GenericSchema>;

const isSummary = (row: Row): row is Summary => 'sum' in row;

export const NOTICES: TableSpec<Row> = {
  name: 'notices',
  encode: (row) =>
    encode(
      isSummary(row)
        ? [row.count, Buffer.from(row.sum.toString(16).padStart(16, '0'), 'hex'), row.generation, row.damaged]
        : [...row],
    ),
  decode: (data) => {
    const row = decode(data, ROW);
    if (row.length === 2) return row;
    const [count, sum, generation, damaged] = row;
    return { count, sum: Buffer.from(sum).readBigUInt64BE(), generation, damaged };
  },
};

/** Returns the rows of a store that starts with these notices. `damaged`: others have been lost. */
export function firstRows(notices: readonly Notice[], damaged: boolean): TableWrite<Row>[] {
  const sum = notices.reduce((sum, { id }) => sum ^ numberOf(id), 0n);
  return [
    ...notices.map((notice) => ({ type: 'put', key: keyOf(notice), value: unverifiedOf(notice) }) as const),
    { type: 'put', key: SUMMARY, value: { count: notices.length, sum, generation: 1, damaged } },
  ];
}

interface PendingWrite {
  readonly puts: readonly Notice[];
  readonly removes: readonly Notice[];
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

export interface NoticeStoreDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  readonly database: Database;
  /** Directory of the `Witness`. */
  readonly disk: Disk;
  /** Whether purges have been lost that are no longer notices. */
  readonly hasLostBatches?: boolean;
  /** Evicts content. */
  freeSpace(bytes: number): Promise<void>;
}

/**
 * The notices of this PoP, in memory and on disk. The store outlives restarts of the actors, so that the edge never
 * serves without the purges. Writes are fsynced in the order in which they are requested.
 */
export class NoticeStore {
  readonly ledger: Ledger;
  readonly absence = new Absence(false);
  /** Whether notices were lost on disk. Stored content may then have been purged. */
  damaged = false;
  /** Whether the store was damaged when this PoP started. */
  wasDamaged = false;
  /** Called when `reconciled` becomes false. */
  onPartition: () => void = () => undefined;
  /** Whether this PoP started without peers, has reconciled with one since, or has timed out waiting for one. */
  caughtUp = false;
  readonly #deps: NoticeStoreDeps;
  readonly #table: Table<Row>;
  readonly #witness: Witness;
  /** Ids on disk. */
  readonly #stored = new Set<string>();
  #reconciled = false;
  #sum = 0n;
  #ownSum = 0n;
  /** The witnessed sum of this PoP's purges when it started. */
  #expectedOwnSum = UNKNOWN_SUM;
  #generation = 0;
  #ticksOnReserve = 0;
  #writeFailure: ErrorCode | undefined;
  #queue: PendingWrite[] = [];
  #writing: Promise<void> | undefined;

  private constructor(options: LedgerOptions, witness: Witness, deps: NoticeStoreDeps) {
    this.#deps = deps;
    this.ledger = new Ledger(options);
    this.#table = deps.database.table(NOTICES);
    this.#witness = witness;
  }

  /** Reads all notices from disk. `alone`: no peer is configured, so that there is none to reconcile with. */
  static async open(
    { alone, ...options }: LedgerOptions & { readonly alone: boolean },
    deps: NoticeStoreDeps,
  ): Promise<NoticeStore> {
    const store = new NoticeStore(options, await Witness.open(deps.disk, 'notices'), deps);
    await store.#load();
    store.reconciled = alone;
    store.caughtUp = alone;
    store.absence.isMadeUp = alone;
    return store;
  }

  async #load(): Promise<void> {
    const { metrics } = this.#deps;
    let summary: Summary = { count: 0, sum: 0n, generation: 0, damaged: false };
    const replaced: Notice[] = [];
    for await (const [key, row] of this.#table.entries()) {
      if (isSummary(row)) {
        summary = row;
        continue;
      }
      try {
        const notice = this.ledger.read(row);
        if (keyOf(notice) !== key)
          throw new PresageError('STORE_CORRUPT', 'notice is stored under the wrong key');
        this.#toggle(notice);
        replaced.push(...(this.ledger.apply(notice) ?? [notice]));
      } catch (error) {
        metrics.count('errors_total', { code: codeOf(error, 'STORE_CORRUPT') });
      }
    }
    await this.#detectLoss(summary);
    // Delete the replaced notices. On a full disk this fails, and the next start tries again.
    if (replaced.length > 0) this.write([], replaced).catch(() => undefined);
  }

  async #detectLoss({ count, sum, generation, damaged }: Summary): Promise<void> {
    const { log, metrics, database } = this.#deps;
    const checkpoint = await this.#witness.read();
    const [witnessed, ownSeq, ownSum] = checkpoint ?? [0, 0, UNKNOWN_SUM];
    this.ledger.restoreOwnSeq(ownSeq);
    this.#generation = Math.max(generation, witnessed);
    if (witnessed >= generation) this.#expectedOwnSum = ownSum;
    this.damaged = damaged || generation < witnessed || count !== this.#stored.size || sum !== this.#sum;
    this.damaged ||= !checkpoint && database.wasRepaired === true;
    this.damaged ||= this.#deps.hasLostBatches === true;
    this.wasDamaged = this.damaged;
    if (this.damaged) {
      metrics.count('errors_total', { code: 'STORE_CORRUPT' });
      log.error('purges were lost on disk; stored responses are revalidated until that is repaired');
    } else if (!checkpoint && generation > 1) {
      metrics.count('errors_total', { code: 'STORE_CORRUPT' });
      log.warn('the witness file of the purges is damaged or missing, and is written again');
    }
    // Update a witness file that a crash left behind the database, or a loss of the last notices would go unnoticed.
    if (witnessed < generation) await this.#writeCheckpoint().catch(this.#failed);
    // Fill an empty witness file now, or the first purge would need new space for it, which a full disk does not have.
    else if (!checkpoint && !this.damaged) await this.#writeCheckpoint().catch(this.#failed);
  }

  /** Whether this PoP has all notices of at least one peer. Maintained by the actor. */
  get reconciled(): boolean {
    return this.#reconciled;
  }

  set reconciled(reconciled: boolean) {
    this.#reconciled = reconciled;
    if (!reconciled) this.onPartition();
  }

  /** Whether the disk has exactly the purges of this PoP that it had before the loss. */
  get hasOwnPurges(): boolean {
    return this.#ownSum === this.#expectedOwnSum;
  }

  /** Records that the lost notices are restored or replaced. */
  repaired(by: string): void {
    this.damaged = false;
    this.#deps.log.warn('the loss of purges is repaired', { by });
    this.write([], []).catch(() => undefined);
  }

  /** The reason why notices cannot be written now, if any. */
  get writeFailure(): ErrorCode | undefined {
    return this.#writeFailure ?? this.#deps.database.writeFailure;
  }

  /** Starts an empty write, which clears `writeFailure` if the disk works again. */
  probe(): void {
    if (!this.#writing) this.write([], []).catch(() => undefined);
  }

  /**
   * Evicts content while the database lives on its reserve. Call it once per second. The pauses double, because another
   * program may take all that is freed.
   */
  relieveDisk(): void {
    const { database, freeSpace } = this.#deps;
    const ticks = database.isOnReserve ? this.#ticksOnReserve + 1 : 0;
    this.#ticksOnReserve = ticks;
    if (Number.isInteger(Math.log2(ticks))) freeSpace(EVICTED_BYTES).catch(() => undefined);
  }

  /** Returns the notices that are active but not on disk, for example because the actor failed before writing them. */
  unwritten(): Notice[] {
    return [...this.ledger.list()].filter(({ id }) => !this.#stored.has(id));
  }

  /** Resolves after fsync. Throws `STORE_*`. */
  write(puts: readonly Notice[], removes: readonly Notice[]): Promise<void> {
    const written = new Promise<void>((resolve, reject) => {
      this.#queue.push({ puts, removes, resolve, reject });
    });
    this.#writing ??= this.#drain();
    return written;
  }

  /** Writes one batch at a time, so that a removal cannot precede an earlier put. Queued writes share an fsync. */
  async #drain(): Promise<void> {
    while (this.#queue.length > 0) {
      const batch = this.#queue;
      this.#queue = [];
      try {
        await this.#writeOrEvict(batch);
        this.#writeFailure = undefined;
        for (const { resolve } of batch) resolve();
      } catch (error) {
        this.#failed(error);
        for (const { reject } of batch) reject(error);
      }
    }
    // No `await` between the last queue check and this line, or a write queued in between would never start.
    this.#writing = undefined;
  }

  readonly #failed = (error: unknown): void => {
    this.#writeFailure = codeOf(error, 'STORE_IO');
  };

  /** On a full disk, evicts content and tries once more, because a purge matters more than a cached response. */
  async #writeOrEvict(batch: readonly PendingWrite[]): Promise<void> {
    const { clock, freeSpace } = this.#deps;
    try {
      await this.#writeAll(batch);
    } catch (error) {
      if (codeOf(error) !== 'STORE_FULL') throw error;
      await freeSpace(EVICTED_BYTES).catch(() => undefined);
      await sleep(clock, 1.1 * RECOVER_MS);
      await this.#writeAll(batch);
    }
  }

  async #writeAll(batch: readonly PendingWrite[]): Promise<void> {
    const wanted = new Map<string, { readonly notice: Notice; readonly isKept: boolean }>();
    for (const { puts, removes } of batch) {
      for (const notice of puts) wanted.set(notice.id, { notice, isKept: true });
      for (const notice of removes) wanted.set(notice.id, { notice, isKept: false });
    }
    const changes = [...wanted.values()].filter(
      ({ notice, isKept }) => isKept !== this.#stored.has(notice.id),
    );
    const writes = changes.map(
      ({ notice, isKept }): TableWrite<Row> =>
        isKept
          ? { type: 'put', key: keyOf(notice), value: unverifiedOf(notice) }
          : { type: 'del', key: keyOf(notice) },
    );
    const summary: Summary = {
      count: changes.reduce((count, { isKept }) => count + (isKept ? 1 : -1), this.#stored.size),
      sum: changes.reduce((sum, { notice }) => sum ^ numberOf(notice.id), this.#sum),
      generation: ++this.#generation,
      damaged: this.damaged,
    };
    await this.#table.batch([...writes, { type: 'put', key: SUMMARY, value: summary }], { sync: true });
    for (const { notice } of changes) this.#toggle(notice);
    // Write the witness file after the database, so that a crash between the two does not look like lost notices.
    await this.#writeCheckpoint();
  }

  /** Records that a notice was added to the disk or removed from it. */
  #toggle({ id, issuer, kind }: Notice): void {
    if (!this.#stored.delete(id)) this.#stored.add(id);
    this.#sum ^= numberOf(id);
    if (issuer === this.ledger.self && kind === 'purge') this.#ownSum ^= numberOf(id);
  }

  /** Writes the generation, this PoP's last sequence number, and the exclusive or of the ids of its purges. */
  #writeCheckpoint(): Promise<void> {
    const ownSum = this.damaged ? UNKNOWN_SUM : this.#ownSum;
    return this.#witness.write([this.#generation, this.ledger.lastOwnSeq, ownSum]);
  }

  async close(): Promise<void> {
    await this.flush();
    await this.#witness.close();
  }

  /** Waits for the writes in progress. */
  async flush(): Promise<void> {
    await this.#writing;
  }
}

const keyOf = ({ issuer, id }: Notice): string => `${issuer}/${id}`;
const numberOf = (id: string): bigint => BigInt(`0x${id}`);
