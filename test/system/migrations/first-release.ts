import { hash } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { META } from '../../../actors/services/storage/meta.ts';
import { VERSIONS } from '../../../actors/services/storage/tables.ts';
import { type Identity, loadIdentity } from '../../../node/cluster/identity.ts';
import type { Config } from '../../../node/config/config.ts';
import { rawTable } from '../../../node/daemon/migrations/migration.ts';
import { ChunkCipher } from '../../../node/storage/blobs/cipher.ts';
import { openLevel } from '../../../node/storage/level.ts';
import { encryptionKey as keyOf } from '../../../node/storage/storage.ts';
import { type BlobHash, idBytes, key16Of, type PopId, type ResourceKey } from '../../../protocol/core/ids.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import { encode } from '../../../protocol/core/wire/codec.ts';
import { SiteScopes } from '../../../protocol/purge/invalidation/scopes.ts';
import { variantHash, variantId } from '../../../protocol/replication/catalogue/versions.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';

const CHUNK_BYTES = 256 * 1024;
export const HOST = 'a.example';

export interface OldResponse {
  readonly path: string;
  readonly body: Buffer;
  readonly isEncrypted?: boolean;
  readonly etag?: string;
  readonly fence?: readonly (readonly [PopId, number])[];
  readonly headers?: readonly (readonly [string, string])[];
}

const sha256 = (bytes: Uint8Array): Buffer => hash('sha256', bytes, 'buffer');

/**
 * Writes the directory of a standalone PoP in the formats of the first release. It makes the cases that the recorded
 * directories in `test/compat/releases/` lack.
 */
export class FirstRelease {
  readonly database: Database;
  readonly identity: Identity;
  readonly #config: Config;
  readonly #scopes: SiteScopes;
  readonly #purges = { count: 0, sum: 0n };

  private constructor(config: Config, database: Database, identity: Identity) {
    this.#config = config;
    this.database = database;
    this.identity = identity;
    this.#scopes = new SiteScopes(identity.charter.sites[0]!.secret);
  }

  static async create(config: Config): Promise<FirstRelease> {
    for (let shard = 0; shard < 256; shard += 1)
      mkdirSync(join(config.dataDir, 'blobs', shard.toString(16).padStart(2, '0')), { recursive: true });
    const database = await openLevel(join(config.dataDir, 'db'), {
      log: silentLog,
      metrics: new CountingMetrics(),
    });
    await database.table(META).put('incarnation', 1);
    return new FirstRelease(config, database, await loadIdentity(config, Date.now()));
  }

  key16(path: string) {
    return key16Of((HOST + path) as ResourceKey, this.#scopes.secret);
  }

  /** Returns the path of the blob file. */
  async store({
    path,
    body,
    isEncrypted = false,
    etag = '"1"',
    fence = [],
    headers = [],
  }: OldResponse): Promise<string> {
    const [key16, now] = [this.key16(path), Date.now()];
    const fields = [['cache-control', 'max-age=86400'], ['etag', etag], ...headers];
    const record = [1, HOST + path, idBytes(key16), 'default', '', 200, fields, sha256(body), body.length];
    const rest = [now, now, fence, [path.slice(1, 20)], [1, 0, this.identity.self], 0, 0, 0];
    await rawTable(this.database, 'replicas').put(
      variantId(key16, variantHash('')),
      encode([...record, ...rest]),
    );
    await this.version(path, body, 1);
    return this.blob(body, isEncrypted);
  }

  version(path: string, body: Buffer, time: number): Promise<void> {
    return this.database.table(VERSIONS).put(this.key16(path), {
      content: hash('sha256', body) as BlobHash,
      size: body.length,
      validator: '',
      stamp: { time, counter: 0, pop: this.identity.self },
    });
  }

  blob(body: Buffer, isEncrypted: boolean): string {
    const [directory, encryptionKey] = [join(this.#config.dataDir, 'blobs'), keyOf(this.identity.privateKey)];
    const cipher = isEncrypted ? new ChunkCipher(encryptionKey) : undefined;
    const chunks = Array.from({ length: Math.ceil(body.length / CHUNK_BYTES) }, (_, index) =>
      body.subarray(index * CHUNK_BYTES, (index + 1) * CHUNK_BYTES),
    );
    const table = Buffer.concat(chunks.map(sha256));
    const header = Buffer.alloc(96);
    header.write('PRSGBLOB\x01', 'latin1');
    header.writeUInt8(cipher ? 1 : 0, 11);
    header.writeUInt32LE(CHUNK_BYTES, 12);
    header.writeBigUInt64LE(BigInt(body.length), 16);
    sha256(body).copy(header, 24);
    cipher?.salt.copy(header, 68);
    const name = `${hash('sha256', body)}.${body.length.toString(36)}${cipher ? '.sealed' : ''}`;
    const file = join(directory, name.slice(0, 2), name);
    const stored = chunks.map((chunk, index) => cipher?.encrypt(index, chunk) ?? chunk);
    writeFileSync(file, Buffer.concat([header, sha256(Buffer.concat([header, table])), ...stored, table]));
    return file;
  }

  /** `text` is a path or a tag. Returns the key of the row. */
  async purge(issuer: PopId, seq: number, kind: 'url' | 'tag' | 'prefix', text: string, soft = false) {
    const scopes = this.#scopes;
    const scope = { url: this.key16(text), tag: scopes.tag(text), prefix: scopes.prefix(HOST + text) }[kind];
    const target = [
      Buffer.from(scopes.site, 'hex'),
      Buffer.from(scope, 'hex'),
      kind === 'prefix' ? (HOST + text).length : 0,
    ];
    const body = encode([
      1,
      issuer,
      seq,
      ['url', 'tag', 'prefix'].indexOf(kind),
      ...target,
      soft ? 1 : 0,
      seq,
      0,
    ]);
    const key = `${issuer}/${hash('sha256', body).slice(0, 16)}`;
    this.#purges.count += 1;
    this.#purges.sum ^= sha256(body).readBigUInt64BE();
    const sum = Buffer.alloc(8);
    sum.writeBigUInt64BE(this.#purges.sum);
    await rawTable(this.database, 'notices').batch([
      { type: 'put', key, value: encode([0, body, Buffer.alloc(64)]) },
      { type: 'put', key: '~', value: encode([1, this.#purges.count, sum]) },
    ]);
    return key;
  }
}
