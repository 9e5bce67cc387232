import * as v from 'valibot';
import { attempt } from '../../../protocol/core/attempt.ts';
import {
  blobHashFromBytes,
  idBytes,
  key16FromBytes,
  type PopId,
  type ResourceKey,
  type SiteId,
} from '../../../protocol/core/ids.ts';
import { type Blobs, chunkHashOf } from '../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Database, Table, TableSpec, TableWrite } from '../../../protocol/core/ports/database.ts';
import { type Entry, type EntryBlob, MAX_RECORD_BYTES } from '../../../protocol/core/ports/entries.ts';
import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { Provenance, Replica } from '../../../protocol/core/replica.ts';
import { decode, decodeOwn, encode } from '../../../protocol/core/wire/codec.ts';
import { replicaFields, replicaStatus, replicaTags } from '../../../protocol/core/wire/http-metadata.ts';
import { pack } from '../../../protocol/core/wire/packing.ts';
import { blobHash, bytes, key16, popId, rows, text, uint } from '../../../protocol/core/wire/schemas.ts';
import type { CatalogueWrite } from '../../../protocol/replication/catalogue/change.ts';
import type { Version } from '../../../protocol/replication/catalogue/versions.ts';
import { packedHeaders } from '../../../protocol/replication/client-headers.ts';
import { SOURCES_MAX, signatureSchema } from '../../../protocol/replication/provenance/signature.ts';
import { CONFIG_HASH_LENGTH } from '../../../protocol/sites/config-hash.ts';

const MAX_FENCE = 4_096;

const SOURCES = ['client', 'plan', 'speculative'] as const;

const stamp = v.strictTuple([uint(), uint(2 ** 32 - 1), popId]);
const short = v.pipe(
  bytes(8),
  v.transform((b) => b.toHex()),
);
const fence = rows(v.strictTuple([popId, uint()]), MAX_FENCE);
const namedPops = rows(
  v.pipe(
    v.strictTuple([popId, text(64)]),
    v.transform(([pop, name]) => ({ pop, name })),
  ),
  SOURCES_MAX,
);
const PROVENANCE = v.pipe(
  v.strictTuple([namedPops, namedPops, uint(), v.nullable(signatureSchema)]),
  v.transform(
    ([sources, witnesses, acceptedAt, signature]): Provenance => ({
      sources,
      witnesses,
      acceptedAt,
      signature: signature ?? undefined,
    }),
  ),
);
const REPLICA = v.strictTuple([
  v.literal(1),
  text(65_536),
  key16,
  text(256),
  text(65_536),
  replicaStatus,
  replicaFields,
  blobHash,
  uint(),
  v.number(),
  v.number(),
  fence,
  replicaTags,
  stamp,
  v.picklist([0, 1, 2]),
  uint(),
  uint(),
  v.nullable(PROVENANCE),
  // These fields are written only when needed, because a release that does not know one drops the records that have it.
  v.nullish(text(CONFIG_HASH_LENGTH, CONFIG_HASH_LENGTH)),
  v.optional(packedHeaders),
]);
/** The positions of the fields that `REPLICA` converts. */
const AT = { key16: 2, content: 7, provenance: 17 };
const VERSION = v.strictTuple([v.literal(1), blobHash, uint(), short, stamp]);

const spec = <S extends v.GenericSchema>(name: string, schema: S) => ({
  name,
  schema,
  maxBytes: MAX_RECORD_BYTES,
  depth: 4,
  elements: 40_000,
});
const REPLICA_SPEC = spec('replica record', REPLICA);

const packStamp = ({ time, counter, pop }: Replica['version']) => [time, counter, pop];
const unpackStamp = ([time, counter, pop]: readonly [number, number, PopId]) => ({ time, counter, pop });
const packProvenance = ({ sources, witnesses, acceptedAt, signature }: Provenance) => [
  ...[sources, witnesses].map((pops) => pops.map(({ pop, name }) => [pop, name])),
  acceptedAt,
  signature ? pack(signatureSchema, signature) : null,
];

/** The record of a replica, without its body. */
export const REPLICA_RECORD = {
  encode: (r: Replica): Uint8Array =>
    encode([
      1,
      r.key,
      idBytes(r.key16),
      r.site,
      r.variant,
      r.status,
      r.headers,
      idBytes(r.content),
      r.size,
      r.requestedAt,
      r.receivedAt,
      [...r.fence],
      r.tags,
      packStamp(r.version),
      SOURCES.indexOf(r.source),
      r.group,
      r.rules,
      r.provenance ? packProvenance(r.provenance) : null,
      ...(r.clientHeaders === undefined
        ? r.configHash
          ? [r.configHash]
          : []
        : [r.configHash ?? null, r.clientHeaders]),
    ]),
  /** Throws `WIRE_*` if the record is damaged. */
  decode: (data: Uint8Array): Replica => replicaFrom(decode(data, REPLICA_SPEC)),
  /** Like `decode`, for a record whose checksum was right. It saves a hit from disk the schema. */
  decodeIntact: (data: Uint8Array): Replica => {
    const fields = decodeOwn(data) as unknown[];
    // Use the schema for an unknown version or extra fields, because a later release may have written the record.
    if (fields[0] !== 1 || fields.length > REPLICA.items.length) return REPLICA_RECORD.decode(data);
    fields[AT.key16] = key16FromBytes(fields[AT.key16] as Uint8Array);
    fields[AT.content] = blobHashFromBytes(fields[AT.content] as Uint8Array);
    fields[AT.provenance] &&= v.parse(PROVENANCE, fields[AT.provenance]);
    return replicaFrom(fields as v.InferOutput<typeof REPLICA>);
  },
};

function replicaFrom(fields: v.InferOutput<typeof REPLICA>): Replica {
  const [, key, id, site, variant, status, headers, content, size, requestedAt, receivedAt, ...rest] = fields;
  const [covered, tags, version, source, group, rules, provenance, configHash, clientHeaders] = rest;
  return {
    key: key as ResourceKey,
    key16: id,
    site: site as SiteId,
    variant,
    status,
    headers,
    content,
    size,
    body: undefined,
    requestedAt,
    receivedAt,
    tags,
    group,
    rules,
    fence: new Map(covered),
    version: unpackStamp(version),
    source: SOURCES[source],
    provenance: provenance ?? undefined,
    configHash: configHash ?? undefined,
    clientHeaders,
  };
}

/**
 * Decodes the replica of an entry. Returns undefined if its record or body is damaged or missing. The checksum of the
 * entry already covers both, so a request need not wait until it `isVerified` by schema and hash too.
 */
export function replicaOf(
  { record, body }: Entry,
  blobs: Pick<Blobs, 'has'>,
  isVerified = true,
): Replica | undefined {
  try {
    const replica = isVerified ? REPLICA_RECORD.decode(record) : REPLICA_RECORD.decodeIntact(record);
    if (body.length !== replica.size) return blobs.has(replica.content) ? replica : undefined;
    return !isVerified || chunkHashOf(body) === replica.content ? { ...replica, body } : undefined;
  } catch {
    return undefined;
  }
}

/** See `EntryPolicy.blobOf`. */
export function blobOfRecord(record: Uint8Array): EntryBlob | undefined {
  return attempt(() => REPLICA_RECORD.decodeIntact(record));
}

export const VERSIONS: TableSpec<Version> = {
  name: 'versions',
  encode: (version) =>
    encode([
      1,
      idBytes(version.content),
      version.size,
      Buffer.from(version.validator, 'hex'),
      packStamp(version.stamp),
    ]),
  decode: (data) => {
    const [, content, size, validator, stamped] = decode(data, spec('version record', VERSION));
    return { content, size, validator, stamp: unpackStamp(stamped) };
  },
};

export type TableRow = Exclude<CatalogueWrite, { readonly table: 'replicas' }>;

/** Rows that may wait until `flush`. A longer batch would stall the event loop. */
const WAITING_ROWS_MAX = 256;
/** Longest wait for a batch, real ms. */
const WAIT_MS = 5_000;

/** Writes the catalogue's versions to the database in batches. */
export class CatalogueTables {
  readonly versions: Table<Version>;
  /** Queued rows by key. A later row replaces an earlier one. */
  #waiting = new Map<string, TableRow>();
  #next: Promise<void> | undefined;
  #current: Promise<void> = Promise.resolve();
  readonly #database: Database;
  readonly #clock: Clock;

  constructor(database: Database, clock: Clock) {
    this.#database = database;
    this.#clock = clock;
    this.versions = database.table(VERSIONS);
  }

  /**
   * Resolves after fsync, unless all rows `mayWait`: each new file would otherwise cost one. Throws `STORE_*`; the rows
   * are then retried with the next batch. Clients wait for this, so it also resolves if the disk is late.
   */
  write(writes: readonly TableRow[]): Promise<void> | undefined {
    if (writes.length === 0) return undefined;
    for (const write of writes) this.#waiting.set(write.key, write);
    const mayWait = this.#waiting.size < WAITING_ROWS_MAX && writes.every((write) => write.mayWait);
    if (mayWait || (this.#next && this.#database.isHanging)) return undefined;
    return atMost(this.#clock, WAIT_MS, this.#nextBatch());
  }

  /** Writes one batch at a time, so that an old row never overwrites a newer one. */
  #nextBatch(): Promise<void> {
    this.#next ??= this.#current.then(
      () => this.#flush(),
      () => this.#flush(),
    );
    return this.#next;
  }

  /** Writes all rows that wait. Never rejects. */
  async flush(): Promise<void> {
    await (this.#waiting.size > 0 ? this.#nextBatch() : this.#current).catch(() => undefined);
  }

  #flush(): Promise<void> {
    const batch = this.#waiting;
    this.#waiting = new Map();
    this.#next = undefined;
    this.#current = this.#writeAll([...batch.values()]).catch((error: unknown) => {
      for (const [key, write] of batch) if (!this.#waiting.has(key)) this.#waiting.set(key, write);
      throw error;
    });
    return this.#current;
  }

  async #writeAll(writes: readonly TableRow[]): Promise<void> {
    const versions: TableWrite<Version>[] = [];
    for (const { key, value } of writes)
      versions.push(value ? { type: 'put', key, value } : { type: 'del', key });
    await this.versions.batch(versions, { sync: true });
  }
}

/** Turns a test of replicas into one of their records. A record that this release cannot read matches. */
export const ofRecords =
  (matches: (replica: Replica) => boolean) =>
  (record: Uint8Array): boolean => {
    return attempt(() => matches(REPLICA_RECORD.decodeIntact(record))) ?? true;
  };
