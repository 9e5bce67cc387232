import type { BlobTable } from '../blob-table.ts';
import type { ErrorCode } from '../errors.ts';
import type { BlobHash, Key16 } from '../ids.ts';

/** Longest record and longest body, bytes. Longer bodies are stored as blobs. */
export const MAX_RECORD_BYTES = 256 * 1024;
export const MAX_BODY_BYTES = 64 * 1024;

/** Key of an entry: the resource's `Key16`, then 16 hex digits for the variant, or nothing. */
export type EntryKey = string;

/** Hexadecimal digits of a tag. */
const TAG_DIGITS = 8;
/** First 32 bits of a key, by which the table finds its entry. */
export const tagOf = (key: EntryKey): number => Number.parseInt(key.slice(0, TAG_DIGITS), 16);
/** The beginning of all keys that have a tag. */
export const prefixOfTag = (tag: number): string => tag.toString(16).padStart(TAG_DIGITS, '0');

export interface Entry {
  readonly key: EntryKey;
  readonly record: Uint8Array;
  readonly body: Uint8Array;
  /** Whether the body is encrypted on disk. */
  readonly isEncrypted: boolean;
}

/** The properties of an entry that are known without reading the disk. */
export interface EntrySummary {
  /** See `tagOf`. */
  readonly tag: number;
  /** Size on disk, with that of its blob. */
  readonly bytes: number;
  /** Its recent uses, and the demand time since the last one. See `use-count.ts`. */
  readonly uses: number;
  readonly idleMs: number;
}

/** The body of a large entry. */
export interface EntryBlob {
  readonly content: BlobHash;
  readonly size: number;
}

/** What another thread needs to read the table of the entries. */
export interface EntryTableMemory {
  readonly rows: SharedArrayBuffer;
  readonly seals: Uint32Array;
}

export const SEAL_MAX = 2 ** 31 - 1;

/** The table as it is offered to other threads. A row has a *seal*, which tells them whether they may serve it. */
export interface SharedEntries {
  readonly memory: EntryTableMemory;
  seal(key: EntryKey, seal: number): void;
  /** Sets the seals of all rows with a tag to 0, which is also that of a new row. */
  unseal(tag: number): void;
}

/** Utility of a replica that is hardly needed, because a PoP nearby has another one. It is the lowest possible. */
export const SPARE = -1;

/** Callbacks through which the owner of the entries controls eviction. */
export interface EntryPolicy {
  readonly blobs: BlobTable;
  /** Demand ms. */
  now(): number;
  /** Entries with a lower utility are evicted first. */
  utilityOf(entry: EntrySummary): number;
  /** The utility that a large entry has at least, for reasons that only its record tells. */
  utilityOfRecord(entry: Entry): number;
  /** Whether the entries with a tag stay however short space is. Their utility must be infinite. */
  isKept(tag: number): boolean;
  /** Called after the store has removed an entry by itself: to free space, or because it is damaged. */
  removed(entry: EntrySummary, reason: 'evicted' | 'damaged'): void;
  /** Reads the record of a large entry. Returns undefined if it is damaged. */
  blobOf(record: Uint8Array): EntryBlob | undefined;
  /** Called when the last entry of a blob has gone. The hash is unknown if that entry was damaged. */
  unused(content: BlobHash | undefined): void;
  /** Deletes the unused blobs of a disk, and returns their size. */
  deleteUnused(disk: number): Promise<number>;
}

export interface EntryOptions {
  /** Encrypts the body on disk. */
  readonly isEncrypted?: boolean;
  /** The stored blob that is the body. */
  readonly blob?: EntryBlob | undefined;
}

export interface ScanOptions {
  /** Resumes after the entry with this `place`. */
  readonly after?: number;
}

/**
 * Records with a small body or a blob, found by a table in memory. When space runs short, the store evicts entries
 * by itself. Changes of an entry take effect in the order of the calls.
 */
export interface Entries {
  /** Number of entries. Grows while the table is being loaded after a start. */
  readonly count: number;
  /** Maximum number of entries. */
  readonly capacity: number;
  /** Bytes on disk, including indexes and dead entries. */
  readonly bytes: number;
  /** Why entries wait for a disk, until the store has written them after all. */
  readonly writeFailure: ErrorCode | undefined;
  /** Resolves when the table is complete. */
  readonly loaded: Promise<void>;
  /** Number of entries that `get` has to read for a resource. At least 1 while the table is being loaded. */
  countOf(key16: Key16): number;
  /** The tags of all entries from `from` to below `to`. It takes time only for that part of the table. */
  tags(from: number, to: number): number[];
  /** A random entry. */
  random(): EntrySummary | undefined;
  /**
   * All variants of a resource. Damaged entries are missing, and so are those that the table has not loaded yet. With
   * `isWritten`, it never loads them, because the caller could not end them. Throws `STORE_IO`.
   */
  get(key16: Key16, isWritten?: boolean): Promise<readonly Entry[]>;
  /** Like `get`, or `undefined` if that would have to wait. */
  getNow(key16: Key16): readonly Entry[] | undefined;
  readonly shared: SharedEntries;
  /** Whether no later change has replaced or deleted an entry that `get` or `scan` returned. */
  isCurrent(entry: Entry): boolean;
  /**
   * The entry can be read at once. Resolves when it survives the end of the process, and about a second before it survives a
   * power failure. Throws `STORE_FULL` if no eviction makes room for it.
   */
  put(key: EntryKey, record: Uint8Array, body: Uint8Array, options?: EntryOptions): Promise<void>;
  /** Resolves when the deletion is durable. */
  delete(key: EntryKey): Promise<void>;
  /** Removes all that `get` would read for a resource, without waiting for the disk. */
  discard(key16: Key16): void;
  /** Resolves when no crash can bring back an entry that has been removed so far. Throws `STORE_*`. */
  sync(): Promise<void>;
  /** Counts a use of an entry. */
  use(key: EntryKey): void;
  /** Whether an entry exists and has this blob. */
  hasBlob(key: EntryKey, content: BlobHash): boolean;
  /** Evicts the least useful entries of a disk until `bytes` are free, as far as possible. */
  free(bytes: number, disk: number): Promise<void>;
  /** Yields all entries in batches, on each disk the oldest first. Entries that change meanwhile may be repeated or skipped. */
  scan(options?: ScanOptions): AsyncIterable<ScannedBatch>;
  /**
   * Deletes every entry whose record `matches`, through `drop` if it is in use, and yields the number of deletions step by step. Unlike `scan`, it skips no
   * entry that was stored before it began: neither one that moves, nor one that only a restart would bring back. At its end,
   * all earlier changes are durable. Throws `STORE_*`.
   */
  deleteWhere(
    matches: (record: Uint8Array) => boolean,
    drop: (key: EntryKey) => Promise<void>,
  ): AsyncIterable<number>;
  /** Rewrites the files of earlier runs, so that no byte of a deleted entry remains in them. Throws `STORE_*` or `CANCELLED`. */
  compact(): Promise<void>;
  close(): Promise<void>;
}

export interface ScannedEntry extends Entry {
  /** Cursor for `ScanOptions.after`. Increases from entry to entry. */
  readonly place: number;
}

export interface ScannedBatch {
  readonly entries: readonly ScannedEntry[];
  /** Keys of entries that cannot be read. They count as missing from now on. */
  readonly damaged: readonly EntryKey[];
  /** Bytes that were read from the disk. */
  readonly bytes: number;
}
