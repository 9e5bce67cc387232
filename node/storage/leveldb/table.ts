import { crc32 } from 'node:zlib';
import { PresageError } from '../../../protocol/core/errors.ts';
import {
  TABLES,
  type Table,
  type TableName,
  type TableSpec,
  type TableWrite,
  VITAL_TABLES,
  type WriteOptions,
} from '../../../protocol/core/ports/database.ts';
import type { RawWrite } from './reserve.ts';

/** Key prefix of quarantined records. All numbers in `TABLES` must be lower. */
export const QUARANTINE_PREFIX = 0xff;
/** CRC-32 before each value, over key and value: LevelDB does not verify its block checksums on ordinary reads. */
const CHECKSUM_BYTES = 4;

export type Entry = [key: string, value: Uint8Array];

/** `gte` inclusive, `lt` exclusive. */
export interface Range {
  readonly gte: string;
  readonly lt: string;
  readonly reverse: boolean;
}

/** The rows of all tables, with their prefixes and checksums. */
export interface RawRows {
  get(key: string): Promise<Uint8Array | undefined>;
  entries(range: Range): AsyncIterable<Entry>;
  write(writes: readonly RawWrite[], sync: boolean, isVital: boolean): Promise<void>;
  quarantine(table: string, key: string, damaged: Uint8Array, error: unknown): Promise<void>;
}

/** The rows with one key prefix. Encodes their values, and checks them when they are read. */
export class LevelTable<V> implements Table<V> {
  readonly name: TableName;
  readonly #spec: TableSpec<V>;
  readonly #database: RawRows;

  constructor(spec: TableSpec<V>, database: RawRows) {
    this.name = spec.name;
    this.#spec = spec;
    this.#database = database;
  }

  async get(key: string): Promise<V | undefined> {
    const full = prefixed(TABLES[this.name], key);
    const stored = await this.#database.get(full);
    return stored && (await this.#open(full, stored));
  }

  async *entries(
    range: { gte?: string; lt?: string; reverse?: boolean; limit?: number } = {},
  ): AsyncIterable<[string, V]> {
    const prefix = TABLES[this.name];
    const limit = range.limit ?? -1;
    const raw = this.#database.entries({
      gte: prefixed(prefix, range.gte ?? ''),
      lt: range.lt === undefined ? prefixed(prefix + 1, '') : prefixed(prefix, range.lt),
      reverse: range.reverse ?? false,
    });
    // The limit is applied here, because damaged records must not count toward it.
    if (limit === 0) return;
    let count = 0;
    for await (const [full, stored] of raw) {
      const value = await this.#open(full, stored);
      if (value === undefined) continue;
      yield [full.slice(2), value];
      count += 1;
      if (count === limit) return;
    }
  }

  put(key: string, value: V, options?: WriteOptions): Promise<void> {
    return this.batch([{ type: 'put', key, value }], options);
  }

  del(key: string, options?: WriteOptions): Promise<void> {
    return this.batch([{ type: 'del', key }], options);
  }

  async batch(writes: readonly TableWrite<V>[], { sync = false }: WriteOptions = {}): Promise<void> {
    if (writes.length === 0) return;
    const raw = writes.map((write): RawWrite => {
      const key = prefixed(TABLES[this.name], write.key);
      return write.type === 'del'
        ? { type: 'del', key }
        : { type: 'put', key, value: this.#withChecksum(key, write.value) };
    });
    await this.#database.write(raw, sync, VITAL_TABLES.includes(this.name));
  }

  #withChecksum(key: string, value: V): Uint8Array {
    const bytes = this.#spec.encode(value);
    const stored = Buffer.allocUnsafe(CHECKSUM_BYTES + bytes.length);
    stored.set(bytes, CHECKSUM_BYTES);
    stored.writeUInt32BE(crc32(bytes, crc32(key)), 0);
    return stored;
  }

  /** Decodes a stored record. Quarantines a damaged one and returns undefined. */
  async #open(key: string, stored: Uint8Array): Promise<V | undefined> {
    try {
      const view = Buffer.from(stored.buffer, stored.byteOffset, stored.byteLength);
      const bytes = view.subarray(CHECKSUM_BYTES);
      if (view.length < CHECKSUM_BYTES || view.readUInt32BE(0) !== crc32(bytes, crc32(key))) {
        throw new PresageError('STORE_CORRUPT', 'the checksum does not match');
      }
      return this.#spec.decode(bytes);
    } catch (error) {
      await this.#database.quarantine(this.name, key, stored, error);
      return undefined;
    }
  }
}

/** Prefixes a key with two hex digits, which preserves the order of keys within a table. */
export const prefixed = (prefix: number, key: string): string =>
  (prefix > QUARANTINE_PREFIX ? 'g' : prefix.toString(16).padStart(2, '0')) + key;
