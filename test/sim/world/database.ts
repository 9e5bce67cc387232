import { type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type {
  Database,
  Table,
  TableName,
  TableSpec,
  TableWrite,
} from '../../../protocol/core/ports/database.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';

/** Range of the duration of an fsync. */
export interface DiskConditions {
  readonly minMs: number;
  readonly maxMs: number;
}

type Rows = Map<TableName, Map<string, Uint8Array>>;
type Write = { readonly table: TableName; readonly key: string; readonly value: Uint8Array | undefined };

interface Commit {
  readonly writes: readonly Write[];
  readonly sync: boolean;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

/** Dependencies of the database during one run of a PoP. */
export interface DatabaseWorld {
  readonly clock: Pick<Clock, 'after' | 'monotonic'>;
  readonly random: Random;
  readonly conditions: () => DiskConditions;
  /** Whether the disk refuses writes now. */
  readonly refuses?: () => boolean;
  readonly hangs?: () => boolean;
  readonly errorCode?: () => ErrorCode;
  /** Called after a successful fsync but before its callers resume, so that a scenario can crash the PoP there. */
  readonly synced?: () => void;
}

const apply = (rows: Rows, writes: readonly Write[]): void => {
  for (const { table, key, value } of writes) {
    let values = rows.get(table);
    if (!values) {
      values = new Map();
      rows.set(table, values);
    }
    if (value) values.set(key, value);
    else values.delete(key);
  }
};
const copyOf = (rows: Rows): Rows => new Map([...rows].map(([table, values]) => [table, new Map(values)]));
const byBytes = (a: string, b: string): number => Buffer.compare(Buffer.from(a), Buffer.from(b));

/**
 * A database on virtual time with exactly the guarantees of LevelDB. Batches are atomic and ordered, and queued writes
 * share an fsync. Synced data survives a crash.
 */
export class VirtualDatabase {
  #durable: Rows = new Map();
  #view: Rows = new Map();
  /** Batches that were committed since the last fsync. */
  #unsynced: (readonly Write[])[] = [];
  #queue: Commit[] = [];
  /** For each batch of notices, the writes that undo it. */
  readonly #undo: (readonly Write[])[] = [];
  #flushing = false;
  #life = 0;

  /** Virtual time of the last fsync. */
  syncedAt = 0;

  /** Mutation: fsync returns without making anything durable. */
  liesAboutSync = false;

  open(world: DatabaseWorld): Database {
    const life = ++this.#life;
    let closed = false;
    const commit = (writes: readonly Write[], sync: boolean) =>
      new Promise<void>((resolve, reject) => {
        if (life !== this.#life) return;
        if (closed) return reject(new PresageError('CANCELLED', 'the database is closed'));
        this.#queue.push({ writes, sync, resolve, reject });
        this.#flush(world, life);
      });
    return {
      get writeFailure() {
        return world.hangs?.() || world.refuses?.() ? (world.errorCode?.() ?? 'STORE_IO') : undefined;
      },
      table: <V>(spec: TableSpec<V>) => {
        const rows = () => {
          if (closed) throw new PresageError('CANCELLED', 'the database is closed');
          return this.#view.get(spec.name);
        };
        return new VirtualTable(spec, rows, commit);
      },
      close: async () => {
        closed = true;
      },
    };
  }

  /** Simulates a power failure: of the writes since the last fsync, only a random prefix survives. */
  crash(random: Random): void {
    this.#life += 1;
    const kept = Math.floor(random.float() * (this.#unsynced.length + 1));
    for (const writes of this.#unsynced.slice(0, kept)) apply(this.#durable, writes);
    this.#view = copyOf(this.#durable);
    this.#unsynced = [];
    this.#queue = [];
    this.#flushing = false;
  }

  /** Takes the durable rows of another database, like a snapshot of its disk. */
  copy(from: VirtualDatabase): void {
    this.#durable = copyOf(from.#durable);
    this.#view = copyOf(from.#durable);
    this.syncedAt = from.syncedAt;
  }

  /** Returns all keys and values. */
  *dump(): Iterable<Uint8Array> {
    for (const rows of this.#view.values()) for (const [key, value] of rows) yield* [Buffer.from(key), value];
  }

  /** Undoes the last batches of notices, as LevelDB does silently if the end of its log is damaged. */
  loseNoticeBatches(count: number): void {
    const writes = this.#undo.splice(-count).reverse().flat();
    for (const rows of [this.#durable, this.#view]) apply(rows, writes);
  }

  /** Deletes a random row, as the real database does after a flipped bit. */
  loseRow(table: TableName, random: Random): void {
    const keys = [...(this.#durable.get(table)?.keys() ?? [])];
    const key = keys[Math.floor(random.float() * keys.length)] ?? '';
    for (const rows of [this.#durable, this.#view]) rows.get(table)?.delete(key);
  }

  /** Deletes a table. Only mutations do this. */
  forget(table: TableName): void {
    this.#durable.delete(table);
    this.#view.delete(table);
  }

  #flush(world: DatabaseWorld, life: number): void {
    if (this.#flushing || this.#queue.length === 0) return;
    this.#flushing = true;
    const commits = this.#queue;
    this.#queue = [];
    const sync = commits.some((commit) => commit.sync);
    const { minMs, maxMs } = world.conditions();
    const delayMs = sync && !this.liesAboutSync ? minMs + world.random.float() * (maxMs - minMs) : 0;
    world.clock.after(delayMs, () => {
      if (life !== this.#life || world.hangs?.()) return;
      this.#flushing = false;
      if (world.refuses?.()) {
        for (const { reject } of commits)
          reject(new PresageError(world.errorCode?.() ?? 'STORE_IO', 'simulated write error'));
      } else {
        for (const { writes } of commits) {
          if (writes[0]?.table === 'notices')
            this.#undo.push(
              writes.map((write) => ({ ...write, value: this.#view.get(write.table)?.get(write.key) })),
            );
          apply(this.#view, writes);
          this.#unsynced.push(writes);
        }
        if (sync && !this.liesAboutSync) {
          for (const writes of this.#unsynced) apply(this.#durable, writes);
          this.#unsynced = [];
          this.syncedAt = world.clock.monotonic();
          world.synced?.();
          if (life !== this.#life) return;
        }
        for (const { resolve } of commits) resolve();
      }
      this.#flush(world, life);
    });
  }
}

class VirtualTable<V> implements Table<V> {
  readonly name: TableName;
  readonly #spec: TableSpec<V>;
  readonly #rows: () => ReadonlyMap<string, Uint8Array> | undefined;
  readonly #commit: (writes: readonly Write[], sync: boolean) => Promise<void>;

  constructor(
    spec: TableSpec<V>,
    rows: () => ReadonlyMap<string, Uint8Array> | undefined,
    commit: (writes: readonly Write[], sync: boolean) => Promise<void>,
  ) {
    this.name = spec.name;
    this.#spec = spec;
    this.#rows = rows;
    this.#commit = commit;
  }

  async get(key: string): Promise<V | undefined> {
    const bytes = this.#rows()?.get(key);
    return bytes && this.#decode(key, bytes);
  }

  async *entries({
    gte,
    lt,
    reverse = false,
    limit = Number.POSITIVE_INFINITY,
  }: Parameters<Table<V>['entries']>[0] = {}): AsyncIterable<[string, V]> {
    const keys = [...(this.#rows()?.keys() ?? [])]
      .filter(
        (key) => (gte === undefined || byBytes(key, gte) >= 0) && (lt === undefined || byBytes(key, lt) < 0),
      )
      .sort(byBytes);
    if (reverse) keys.reverse();
    const rows = new Map(this.#rows());
    let given = 0;
    for (const key of keys) {
      if (given >= limit) return;
      const value = this.#decode(key, rows.get(key)!);
      if (value === undefined) continue;
      given += 1;
      yield [key, value];
    }
  }

  put(key: string, value: V, options?: { readonly sync?: boolean }): Promise<void> {
    return this.batch([{ type: 'put', key, value }], options);
  }

  del(key: string, options?: { readonly sync?: boolean }): Promise<void> {
    return this.batch([{ type: 'del', key }], options);
  }

  async batch(writes: readonly TableWrite<V>[], options?: { readonly sync?: boolean }): Promise<void> {
    const encoded = writes.map((write): Write => {
      const { key } = write;
      // Copy the value, because the caller may reuse its buffer.
      return {
        table: this.name,
        key,
        value: write.type === 'put' ? new Uint8Array(this.#spec.encode(write.value)) : undefined,
      };
    });
    if (encoded.length > 0) await this.#commit(encoded, options?.sync === true);
  }

  /** Decodes a record. A corrupt record is deleted and counts as absent. */
  #decode(key: string, bytes: Uint8Array): V | undefined {
    try {
      return this.#spec.decode(new Uint8Array(bytes));
    } catch {
      void this.#commit([{ table: this.name, key, value: undefined }], false);
      return undefined;
    }
  }
}
