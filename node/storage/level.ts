import { type ErrorCode, PresageError } from '../../protocol/core/errors.ts';
import { type Database, RECOVER_MS, type Table, type TableSpec } from '../../protocol/core/ports/database.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { Metrics } from '../../protocol/core/ports/metrics.ts';
import { DiskCalls, HANGS, threadsFor } from './disks/calls.ts';
import {
  type LevelOptions,
  type LevelStore,
  type Opened,
  openStore,
  probeRoom,
} from './leveldb/directory.ts';
import { reasonOf, storeError } from './leveldb/errors.ts';
import { type RawWrite, Reserve } from './leveldb/reserve.ts';
import {
  type Entry,
  LevelTable,
  prefixed,
  QUARANTINE_PREFIX,
  type Range,
  type RawRows,
} from './leveldb/table.ts';

// Each call to LevelDB occupies a thread of the pool until the disk answers. So that a hanging disk cannot occupy them
// all, only a few reads run at a time, and they fail after a deadline. Writes run one after the other. They have no
// deadline, because a write cannot be cancelled, and its caller must know whether it is on disk.

/** Maximum number of damaged records kept for inspection. Further ones are deleted. */
const QUARANTINE_RECORDS_MAX = 1000;
/** Maximum number of entries that are read in one call to LevelDB. */
const READ_BATCH = 256;

type Values = (Uint8Array | undefined)[];

/** The writes that wait for the batch in progress. */
interface NextBatch {
  readonly parts: (readonly RawWrite[])[];
  sync: boolean;
}

/**
 * Opens or creates the database in `directory`, even if it is damaged or the disk is full. Concurrent `sync`
 * writes share an fsync. Throws `STORE_LOCKED`, `STORE_FULL` or `STORE_IO`.
 */
export async function openLevel(directory: string, options: LevelOptions): Promise<Database> {
  const opened = await openStore(directory, options);
  const database = new LevelDatabase(opened, await Reserve.open(`${directory}.reserve`), directory, options);
  await database.resume();
  return database;
}

class LevelDatabase implements Database, RawRows {
  wasRepaired = false;
  #opened: Opened;
  readonly #reserve: Reserve;
  readonly #directory: string;
  readonly #log: Log;
  readonly #metrics: Metrics;
  /** Writes in progress. Exclusive operations wait for them. */
  readonly #writes = new Set<Promise<unknown>>();
  readonly #reads: DiskCalls;
  #nextRead: { readonly keys: string[]; readonly promise: Promise<Values> } | undefined;
  /** Only tells whether a batch is overdue. */
  readonly #watchdog: DiskCalls;
  #lastBatch = Promise.resolve();
  #nextBatch: NextBatch | undefined;
  /** The exclusive operation in progress. New reads and writes wait for it. */
  #pause: Promise<void> | undefined;
  /** Why LevelDB must not be written. Cleared when the store is reopened. */
  #broken: PresageError | undefined;
  #triedAt = Number.NEGATIVE_INFINITY;
  #recovery: Promise<void> | undefined;
  #retries: NodeJS.Timeout | undefined;
  #quarantined: number | undefined;
  #closed = false;

  constructor(opened: Opened, reserve: Reserve, directory: string, { log, metrics }: LevelOptions) {
    this.#opened = opened;
    this.#reserve = reserve;
    this.#directory = directory;
    this.#log = log;
    this.#metrics = metrics;
    this.#reads = new DiskCalls(directory, threadsFor('database'));
    this.#watchdog = new DiskCalls(directory, 1);
  }

  get #store(): LevelStore {
    return this.#opened.store;
  }

  get isHanging(): boolean {
    return this.#watchdog.isHanging;
  }

  get writeFailure(): ErrorCode | undefined {
    if (this.isHanging) return 'STORE_IO';
    return this.isOnReserve ? undefined : this.#broken?.code;
  }

  get isOnReserve(): boolean {
    return this.#broken?.code === 'STORE_FULL' && !this.#reserve.isExhausted;
  }

  table<V>(spec: TableSpec<V>): Table<V> {
    return new LevelTable(spec, this);
  }

  async close(): Promise<void> {
    if (this.#closed) return;
    this.#closed = true;
    clearInterval(this.#retries);
    await this.#recovery;
    await this.#pause;
    await Promise.allSettled(this.#writes);
    await this.#reserve.close();
    await this.#opened.close();
  }

  /** Reads that must wait for a thread share one call. */
  async get(key: string): Promise<Uint8Array | undefined> {
    const waiting = this.#nextRead;
    if (waiting && waiting.keys.length < READ_BATCH) {
      const at = waiting.keys.push(key) - 1;
      return (await waiting.promise)[at];
    }
    const read = { keys: [key], ...Promise.withResolvers<Values>() };
    const close = (): void => {
      if (this.#nextRead === read) this.#nextRead = undefined;
    };
    this.#nextRead = read;
    read.resolve(
      this.#reads.run(() => {
        close();
        return this.#getMany(read.keys);
      }),
    );
    return (await read.promise.finally(close))[0];
  }

  async #getMany(keys: string[]): Promise<Values> {
    for (;;) {
      while (this.#pause) await this.#pause;
      this.#refuseClosed();
      const reserved = keys.map((key) => this.#reserve.rows.get(key));
      const store = this.#store;
      try {
        const stored = await store.getMany(keys);
        return reserved.map((value, at) => (value === null ? undefined : (value ?? stored[at])));
      } catch (error) {
        await this.#readFailed(store, error);
      }
    }
  }

  /** Yields the rows of LevelDB and of the reserve, which are newer. */
  async *entries(range: Range): AsyncGenerator<Entry> {
    const precedes = (a: string, b: string) => (range.reverse ? a > b : a < b);
    const reserved = new Map([...this.#reserve.rows].filter(([key]) => key >= range.gte && key < range.lt));
    const waiting = [...reserved]
      .flatMap(([key, value]): Entry[] => (value ? [[key, value]] : []))
      .sort(([a], [b]) => (precedes(a, b) ? -1 : 1));
    for await (const batch of this.#batches(range))
      for (const entry of batch) {
        while (waiting[0] && precedes(waiting[0][0], entry[0])) yield* waiting.splice(0, 1);
        if (!reserved.has(entry[0])) yield entry;
      }
    yield* waiting;
  }

  /** Continues after the last key if the store is reopened meanwhile. */
  async *#batches({ gte, lt, reverse }: Range): AsyncGenerator<Entry[]> {
    for (let last: string | undefined; ;) {
      while (this.#pause) await this.#pause;
      this.#refuseClosed();
      const store = this.#store;
      const rest = last === undefined ? { gte, lt } : reverse ? { gte, lt: last } : { gt: last, lt };
      let iterator: ReturnType<typeof store.iterator<string, Uint8Array>> | undefined;
      try {
        iterator = store.iterator({ ...rest, reverse });
        const next = iterator.nextv.bind(iterator, READ_BATCH);
        for (;;) {
          const batch = await this.#reads.run(next);
          if (batch.length === 0) return;
          last = batch.at(-1)?.[0];
          yield batch;
        }
      } catch (error) {
        await this.#readFailed(store, error);
      } finally {
        await iterator?.close();
      }
    }
  }

  /** Throws the error, unless the store has been reopened since, or can be repaired now. */
  async #readFailed(store: LevelStore, error: unknown): Promise<void> {
    const failure = storeError(error, this.#directory);
    if (failure.code === 'STORE_CORRUPT' && store === this.#store) {
      this.#break(failure);
      await this.#recover();
    }
    while (this.#pause) await this.#pause;
    if (store === this.#store) throw failure;
  }

  /** A write that `isVital` goes to the reserve while the disk is full. */
  async write(writes: readonly RawWrite[], sync: boolean, isVital: boolean): Promise<void> {
    // Requests cause such writes without waiting for them, so they would fill the memory.
    if (this.isHanging && !sync && !isVital)
      throw new PresageError('STORE_IO', `${this.#directory}: ${HANGS}`);
    for (;;) {
      if (this.#broken && !(isVital && this.isOnReserve)) await this.#recover();
      while (this.#pause) await this.#pause;
      this.#refuseClosed();
      const broken = this.#broken;
      // No `await` until the write is in `#writes`: exclusive operations wait only for the writes listed there.
      if (broken) {
        const isKept = isVital && broken.code === 'STORE_FULL' && this.#listed(this.#reserve.append(writes));
        if (await isKept) return;
        throw broken;
      }
      await this.#enqueue(writes, sync);
      if (!this.#broken) return;
      if (!isVital) throw this.#broken;
    }
  }

  /** Resolves when the writes are done, or `#broken` is set. */
  #enqueue(writes: readonly RawWrite[], sync: boolean): Promise<void> {
    const batch = this.#nextBatch ?? { parts: [], sync };
    if (!this.#nextBatch) this.#lastBatch = this.#listed(this.#lastBatch.then(() => this.#commit(batch)));
    this.#nextBatch = batch;
    batch.parts.push(writes);
    batch.sync ||= sync;
    return this.#lastBatch;
  }

  async #commit({ parts, sync }: NextBatch): Promise<void> {
    this.#nextBatch = undefined;
    if (this.#broken) return;
    const writing = this.#store.batch(parts.flat(), { sync }).catch((error: unknown) => this.#break(error));
    await this.#watchdog.run(() => writing).catch(() => writing);
  }

  #listed<T>(writing: Promise<T>): Promise<T> {
    this.#writes.add(writing);
    return writing.finally(() => this.#writes.delete(writing));
  }

  /** Stops writing to LevelDB until it is reopened. */
  #break(error: unknown): void {
    const failure = storeError(error, this.#directory);
    this.#metrics.count('errors_total', { code: failure.code });
    if (!this.#broken) {
      // Damage is repaired at once, but a disk needs time.
      if (failure.code !== 'STORE_CORRUPT') this.#triedAt = performance.now();
      this.#log.error('the database cannot be written; reads continue', { error: failure });
    }
    this.#broken ??= failure;
    if (!this.#closed) this.#retries ??= setInterval(() => void this.#recover(), RECOVER_MS).unref();
  }

  /** Quarantines a damaged record, unless it has been overwritten since it was read. */
  async quarantine(table: string, key: string, damaged: Uint8Array, error: unknown): Promise<void> {
    this.#metrics.count('errors_total', { code: 'STORE_CORRUPT' });
    this.#log.error('damaged record quarantined', {
      table,
      key: key.slice(2, 100),
      reason: reasonOf(error),
    });
    if (this.#broken || this.isHanging) return;
    await this.#exclusively(async () => {
      const current = await this.#store.get(key);
      if (!current || Buffer.compare(current, damaged) !== 0) return;
      this.#quarantined ??= await this.#countQuarantined();
      const keep = this.#quarantined < QUARANTINE_RECORDS_MAX;
      if (keep) this.#quarantined += 1;
      await this.#store.batch([
        ...(keep ? [{ type: 'put' as const, key: prefixed(QUARANTINE_PREFIX, key), value: damaged }] : []),
        { type: 'del' as const, key },
      ]);
    }).catch((failure: unknown) =>
      this.#log.error('damaged record could not be quarantined', { table, reason: reasonOf(failure) }),
    );
  }

  async #countQuarantined(): Promise<number> {
    const range = { gte: prefixed(QUARANTINE_PREFIX, ''), lt: prefixed(QUARANTINE_PREFIX + 1, '') };
    return (await this.#store.keys({ ...range, limit: QUARANTINE_RECORDS_MAX }).all()).length;
  }

  #refuseClosed(): void {
    if (this.#closed) throw new PresageError('CANCELLED', 'the database is closed');
  }

  /**
   * Reopens the store if the disk accepts writes again, which starts a new log. Until then only reads are allowed,
   * because a failed write leaves a torn record in LevelDB's log and later records would be lost. Never rejects.
   */
  async #recover(): Promise<void> {
    if (!this.#recovery && performance.now() - this.#triedAt >= RECOVER_MS) {
      this.#triedAt = performance.now();
      this.#recovery = this.#reopen().finally(() => {
        this.#recovery = undefined;
      });
    }
    await this.#recovery;
  }

  async #reopen(): Promise<void> {
    try {
      // A damaged store is reopened even on a full disk, because it cannot be read either.
      if (this.#broken?.code !== 'STORE_CORRUPT') await probeRoom(this.#directory);
      await this.#exclusively(async () => {
        if (!this.#broken) return;
        await this.#opened.close();
        this.#opened = await openStore(this.#directory, { log: this.#log, metrics: this.#metrics });
        await this.resume();
      });
    } catch (error) {
      this.#log.debug('the database cannot be reopened yet', { reason: reasonOf(error) });
    }
  }

  /** Allows writes to a store that has just been opened, after those of the reserve. */
  async resume(): Promise<void> {
    const { store, failure, isRepaired } = this.#opened;
    this.wasRepaired ||= isRepaired;
    try {
      if (failure) throw failure;
      await this.#reserve.drain((writes) => store.batch(writes, { sync: true }));
      await this.#reserve.grow();
    } catch (error) {
      this.#break(error);
      this.#broken = storeError(error, this.#directory);
      return;
    }
    if (this.#broken) this.#log.info('the database can be written again', { directory: this.#directory });
    this.#broken = undefined;
    clearInterval(this.#retries);
    this.#retries = undefined;
  }

  /** Runs `work` after all writes in progress, and delays new operations until it ends. */
  async #exclusively(work: () => Promise<void>): Promise<void> {
    while (this.#pause) await this.#pause;
    this.#refuseClosed();
    const done = (async () => {
      await Promise.allSettled(this.#writes);
      await work();
    })();
    this.#pause = done.catch(() => undefined);
    try {
      await done;
    } finally {
      this.#pause = undefined;
    }
  }
}
