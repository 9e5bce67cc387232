import type { ErrorCode } from '../errors.ts';

/** Number of each table, which prefixes its keys on disk. Numbers must never be reused. */
export const TABLES = {
  versions: 2,
  notices: 3,
  purgeLog: 4,
  meta: 5,
  purgeBatches: 8,
  waitingPurges: 60,
  writeReports: 61,
  history: 10,
  names: 62,
  learned: 11,
  pops: 12,
  announcements: 13,
  newFiles: 17,
  agreement: 20,
  operatorDocuments: 21,
  accuracy: 25,
  neuralNetwork: 26,
  popStates: 30,
  traffic: 31,
  siteHistory: 32,
  gains: 33,
  certificates: 40,
  watches: 45,
  indexVersions: 46,
  failedChecks: 47,
  failedDownloads: 48,
  releases: 50,
  releasePages: 51,
  releaseFindings: 52,
  markers: 55,
  sitePeriods: 58,
  slicedFiles: 59,
  // Only the migration opens these.
  replicas: 1,
  tags: 6,
  renamedBlobs: 7,
  textRecords: 24,
} as const;

export type TableName = keyof typeof TABLES;

/** Tables that can still be written while `Database.isOnReserve`. Votes are missing, because they would use it up. */
export const VITAL_TABLES: readonly TableName[] = [
  'notices',
  'waitingPurges',
  'meta',
  'pops',
  'operatorDocuments',
  'certificates',
  'sitePeriods',
];

/**
 * One typed table of the database. Keys are strings and iterate in byte order. A record that does not decode is
 * reported, moved to the quarantine table and treated as absent. Writes of one `batch` are atomic.
 */
export interface Table<V> {
  readonly name: TableName;
  get(key: string): Promise<V | undefined>;
  /** `gte` inclusive, `lt` exclusive. */
  entries(range?: {
    gte?: string;
    lt?: string;
    reverse?: boolean;
    limit?: number;
  }): AsyncIterable<[string, V]>;
  put(key: string, value: V, options?: WriteOptions): Promise<void>;
  del(key: string, options?: WriteOptions): Promise<void>;
  batch(writes: readonly TableWrite<V>[], options?: WriteOptions): Promise<void>;
}

export type TableWrite<V> = { type: 'put'; key: string; value: V } | { type: 'del'; key: string };

/**
 * `sync`: the promise resolves only after fsync. Without it a crash of the machine may lose the write, never tear it.
 */
export interface WriteOptions {
  readonly sync?: boolean;
}

/** Minimum interval between attempts of a database to recover from a failed write, ms. */
export const RECOVER_MS = 1_000;

/** The one database of a PoP. */
export interface Database {
  /** Whether a write is overdue. Synced writes wait for the disk however long it takes, so no client may wait for them. */
  readonly isHanging?: boolean;
  /** Set while the database completes no writes, because one has failed or is overdue. */
  readonly writeFailure?: ErrorCode | undefined;
  /** Whether the disk is full, and only `VITAL_TABLES` can be written, into space that was set aside for them. */
  readonly isOnReserve?: boolean;
  /** Whether damage has been repaired since the start, so that records may be lost. */
  readonly wasRepaired?: boolean;
  table<V>(spec: TableSpec<V>): Table<V>;
  close(): Promise<void>;
}

export interface TableSpec<V> {
  readonly name: TableName;
  encode(value: V): Uint8Array;
  /** Throws `PresageError` when the bytes are damaged. */
  decode(bytes: Uint8Array): V;
}
