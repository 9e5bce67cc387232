import type { Key16 } from '../ids.ts';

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
  /** Size on disk. */
  readonly bytes: number;
  /** Number of uses, at most 255. Halves whenever the entry survives an eviction. */
  readonly uses: number;
}

/** The number of the file that contains an entry, and its start and length in that file. */
export interface EntryLocation {
  readonly segment: number;
  readonly unit: number;
  readonly units: number;
}

/** Utility of a replica that is hardly needed, because a PoP nearby has another one. It is the lowest possible. */
export const SPARE = -1;

/** Callbacks through which the owner of the entries controls eviction. */
export interface EntryPolicy {
  /** Entries with a lower utility are evicted first. */
  utilityOf(entry: EntrySummary): number;
  /** Whether an entry stays however short space is. Its utility must be infinite. */
  isKept?(key: EntryKey): boolean;
  /** Called after the store has removed an entry by itself: to free space, or because it is damaged. */
  removed(entry: Pick<EntrySummary, 'tag'>, reason: 'evicted' | 'damaged'): void;
  /** Bytes of the budget that are used for other things than entries. */
  usedElsewhere(): number;
  /** Frees some of the bytes used elsewhere if their utility is below `utility`. Returns false otherwise. */
  evictElsewhere(utility: number): Promise<boolean>;
}

export interface EntryOptions {
  /** Encrypts the body on disk. */
  readonly isEncrypted?: boolean;
  /**
   * Marks an entry whose body is stored elsewhere. It is never evicted, and `scan` finds it without reading the others.
   */
  readonly isMarked?: boolean;
}

export interface ScanOptions {
  /** Only marked entries. */
  readonly isMarked?: boolean;
  /** Resumes after the entry with this `place`. */
  readonly after?: number;
}

/**
 * Records with small bodies, found by a table of fixed size in memory. When space runs short, the store evicts entries
 * by itself. Changes of an entry take effect in the order of the calls.
 */
export interface Entries {
  /** Number of entries. Grows while the table is being loaded after a start. */
  readonly count: number;
  /** Maximum number of entries. */
  readonly capacity: number;
  /** Bytes on disk, including indexes and dead entries. */
  readonly bytes: number;
  /** Bytes of the budget that must stay free, because an eviction copies entries before it deletes any. */
  readonly headroom: number;
  /** Resolves when the table is complete. */
  readonly loaded: Promise<void>;
  /** Number of entries that `get` has to read for a resource. At least 1 while the table is being loaded. */
  countOf(key16: Key16): number;
  /** A random entry. */
  random(): EntrySummary | undefined;
  /** All variants of a resource. Damaged entries are missing. Throws `STORE_IO`. */
  get(key16: Key16): Promise<readonly Entry[]>;
  /** Like `get`, or `undefined` if that would have to wait. */
  getNow(key16: Key16): readonly Entry[] | undefined;
  /** Tells another thread where to read an entry. It may move at any time, but no other takes its place. */
  locate(key: EntryKey): EntryLocation | undefined;
  /** Whether no later change has replaced or deleted an entry that `get` or `scan` returned. */
  isCurrent(entry: Entry): boolean;
  /** Resolves when the entry survives the end of the process, and about a second before it survives a power failure. */
  put(key: EntryKey, record: Uint8Array, body: Uint8Array, options?: EntryOptions): Promise<void>;
  /** Resolves when the deletion is durable. */
  delete(key: EntryKey): Promise<void>;
  /** Counts a use of an entry. */
  use(key: EntryKey): void;
  /** Frees space if enough of the stored bytes have a utility below `utility`. Returns false otherwise. */
  evictBelow(utility: number): Promise<boolean>;
  /** Yields all entries in batches, oldest first. Entries that change meanwhile may be repeated or skipped. */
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
