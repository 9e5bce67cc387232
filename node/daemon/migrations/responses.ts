import { join } from 'node:path';
import { blobOfRecord, REPLICA_RECORD, VERSIONS } from '../../../actors/services/storage/tables.ts';
import { attempt } from '../../../protocol/core/attempt.ts';
import { printOf } from '../../../protocol/core/blob-table.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import { readReplicaRecord1 } from '../../../protocol/core/legacy/replica-record.ts';
import { addCount } from '../../../protocol/core/maps.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import { MAX_BODY_BYTES, MAX_RECORD_BYTES } from '../../../protocol/core/ports/entries.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { isOutdated } from '../../../protocol/replication/catalogue/change.ts';
import { type Version, variantHash, variantId } from '../../../protocol/replication/catalogue/versions.ts';
import { httpListeners } from '../../config/listeners.ts';
import { cacheControlOf } from '../../http/semantics/cache-control.ts';
import { explicitLifetime } from '../../http/semantics/freshness.ts';
import { HTTPS_VARIANT } from '../../http/semantics/vary.ts';
import { openDirectory } from '../../storage/disk.ts';
import { BodyCodec } from '../../storage/segments/body.ts';
import { ENTRY, encodeEntry, hashOf, IN_BLOB, UNIT } from '../../storage/segments/format.ts';
import { SegmentLog } from '../../storage/segments/log.ts';
import { segmentBytesFor } from '../../storage/segments/store.ts';
import { encryptionKey } from '../../storage/storage.ts';
import type { OldBlobs } from './blobs.ts';
import { allFinished, inBatches, type Migration, progress, rawTable, rewrite } from './migration.ts';
import type { OldPurges } from './purges.ts';

/** Share of `storage.budget` up to which responses are stored for a second scheme. Above it, the store evicts. */
const FILLED_SHARE = 0.9;
const NO_BODY = new Uint8Array();

/** Moves the replica records of the first release, and their small bodies, into the segments. Updates the versions. */
export async function migrateResponses(
  migration: Migration,
  purges: OldPurges | undefined,
  blobs: OldBlobs,
): Promise<void> {
  const { config, database, clock, log, metrics } = migration;
  const disk = await openDirectory(join(config.dataDir, 'responses'));
  // The log has no evictor, so nothing is evicted. A response that is appended again after a crash replaces itself.
  const segments = await SegmentLog.open(
    { disk, number: 0, blobOf: blobOfRecord, clock, log, metrics },
    segmentBytesFor(config.storage.budget),
  );
  try {
    await new ResponseMover(migration, purges, blobs, segments).run();
  } finally {
    await segments.close();
  }
  const versions = database.table(VERSIONS);
  await rewrite(versions, versions, async (version) => {
    if (version.size <= CHUNK_BYTES) return undefined;
    // Only the PoPs that store a body of several chunks can compute its new hash. They announce the version again.
    const content = await blobs.hashOf(version.content);
    return content ? { ...version, content } : null;
  });
}

class ResponseMover {
  readonly #migration: Migration;
  readonly #purges: OldPurges | undefined;
  readonly #blobs: OldBlobs;
  readonly #segments: SegmentLog;
  readonly #rows: Table<Uint8Array>;
  readonly #versions: Table<Version>;
  readonly #codec: BodyCodec;
  /** The beginning of a variant for each scheme, the more important one first. */
  readonly #schemes: readonly string[];
  /** Number of remaining rows for each small body. Its file is deleted with the last one. */
  readonly #references = new Map<BlobHash, number>();
  readonly #counts = { kept: 0, stale: 0, purged: 0, damaged: 0, forOneScheme: 0 };
  /** Bytes and entries that are left for second schemes. */
  readonly #room: { bytes: number; entries: number };

  constructor(migration: Migration, purges: OldPurges | undefined, blobs: OldBlobs, segments: SegmentLog) {
    const { config, identity, database } = migration;
    this.#migration = migration;
    this.#purges = purges;
    this.#blobs = blobs;
    this.#segments = segments;
    this.#rows = rawTable(database, 'replicas');
    this.#versions = database.table(VERSIONS);
    this.#codec = new BodyCodec(encryptionKey(identity.privateKey));
    this.#schemes = schemesOf(config);
    this.#room = {
      bytes: FILLED_SHARE * config.storage.budget - blobs.bytes - segments.bytes,
      entries: FILLED_SHARE * config.storage.objects,
    };
  }

  async run(): Promise<void> {
    const { config, log } = this.#migration;
    const total = await this.#survey();
    if (total === 0) return;
    if (total > config.storage.objects)
      log.warn('storage.objects is below the number of stored responses; raise it now to keep all of them', {
        objects: config.storage.objects,
        responses: total,
      });
    const report = progress(this.#migration, 'responses', total);
    for await (const rows of inBatches(this.#rows.entries())) {
      const replicas = rows.flatMap(([, bytes]) => attempt(() => readReplicaRecord1(bytes)) ?? []);
      this.#counts.damaged += rows.length - replicas.length;
      for (const outcome of await allFinished(replicas.map((replica) => this.#move(replica))))
        this.#counts[outcome] += 1;
      // Each of these must be durable before the next one starts.
      await this.#segments.flush(true);
      await this.#rows.batch(
        rows.map(([key]) => ({ type: 'del', key })),
        { sync: true },
      );
      await allFinished(replicas.map(({ content }) => this.#release(content)));
      report(rows.length);
    }
    log.info('the responses are migrated', this.#counts);
  }

  /** Counts the references to small bodies, and returns the number of rows. */
  async #survey(): Promise<number> {
    let total = 0;
    for await (const [, bytes] of this.#rows.entries()) {
      const replica = attempt(() => readReplicaRecord1(bytes));
      if (replica && replica.size <= MAX_BODY_BYTES) addCount(this.#references, replica.content, 1);
      this.#room.bytes -= bytes.length;
      total += 1;
    }
    this.#room.entries -= total;
    return total;
  }

  async #release(content: BlobHash): Promise<void> {
    const count = this.#references.get(content);
    addCount(this.#references, content, -1);
    if (count === 1) await this.#blobs.remove(content);
  }

  async #move(old: Replica): Promise<'kept' | 'stale' | 'purged' | 'damaged'> {
    const validity = this.#purges?.validity(old) ?? 'valid';
    if (validity === 'gone') return 'purged';
    const newest = await this.#versions.get(variantId(old.key16, variantHash(old.variant)));
    const isStale = validity === 'stale' || isOutdated(old, newest);
    if (isStale && this.#neverExpires(old)) return 'purged';
    const isSmall = old.size <= MAX_BODY_BYTES;
    const body = isSmall ? await this.#blobs.read(old.content) : undefined;
    const content = isSmall ? body && old.content : await this.#blobs.hashOf(old.content);
    if (!content) return 'damaged';
    const replica: Replica = {
      ...old,
      content,
      body,
      fence: this.#purges?.fenceOf(old) ?? old.fence,
      // The reason for the staleness is not migrated, so the response expires instead. A 304 renews it.
      requestedAt: isStale ? 0 : old.requestedAt,
      receivedAt: isStale ? 0 : old.receivedAt,
    };
    if (!this.#append(replica)) return 'damaged';
    return isStale ? 'stale' : 'kept';
  }

  /** Whether a response would still be fresh if it had arrived at time 0. */
  #neverExpires({ headers, receivedAt }: Replica): boolean {
    const seconds = explicitLifetime(cacheControlOf(headers), headers, receivedAt) ?? 0;
    return seconds * 1_000 >= this.#migration.demand.now();
  }

  /** Returns false if today's store cannot hold the replica. */
  #append(replica: Replica): boolean {
    const isEncrypted = this.#migration.sites.ofId(replica.site)?.private !== false;
    const stored = this.#codec.encode(replica.body ?? NO_BODY, isEncrypted);
    const encoding = stored.encoding | (replica.body ? 0 : IN_BLOB);
    const blob = replica.body ? undefined : printOf(replica.content, replica.size);
    for (const [index, scheme] of this.#schemes.entries()) {
      const variant = scheme + replica.variant;
      const record = REPLICA_RECORD.encode({ ...replica, variant });
      if (record.length > MAX_RECORD_BYTES || !attempt(() => REPLICA_RECORD.decode(record))) return false;
      const key = variantId(replica.key16, variantHash(variant));
      const entry = encodeEntry({ kind: ENTRY, encoding, key, record, body: stored.bytes });
      if (index > 0 && !this.#takeRoom(entry.length)) this.#counts.forOneScheme += 1;
      else this.#segments.append(entry, { ...hashOf(key), units: entry.length / UNIT, blob });
    }
    return true;
  }

  #takeRoom(bytes: number): boolean {
    if (this.#room.bytes < bytes || this.#room.entries < 1) return false;
    this.#room.bytes -= bytes;
    this.#room.entries -= 1;
    return true;
  }
}

/** The first release served a response over both schemes. Today, each scheme has its own variant. */
function schemesOf({ http }: Migration['config']): readonly string[] {
  const listeners = httpListeners(http);
  // A trusted proxy states the scheme of each request.
  if (!listeners.some(({ secure }) => secure)) return http.trusted.length > 0 ? ['', HTTPS_VARIANT] : [''];
  return listeners.every(({ secure }) => secure) ? [HTTPS_VARIANT] : [HTTPS_VARIANT, ''];
}
