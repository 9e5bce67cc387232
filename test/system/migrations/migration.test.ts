import { hash, randomBytes } from 'node:crypto';
import { cpSync, readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { setImmediate } from 'node:timers/promises';
import { describe, expect, it, onTestFinished } from 'vitest';
import { META } from '../../../actors/services/storage/meta.ts';
import { VERSIONS } from '../../../actors/services/storage/tables.ts';
import { PARAMETERS } from '../../../forecasting/models/recurrent.ts';
import { loadIdentity } from '../../../node/cluster/identity.ts';
import { PurgeTokens } from '../../../node/cluster/purge-tokens.ts';
import { type Config, loadConfig } from '../../../node/config/config.ts';
import { FORMAT, PARTS } from '../../../node/daemon/migrations/formats.ts';
import { rawTable } from '../../../node/daemon/migrations/migration.ts';
import { formerPeers } from '../../../node/daemon/migrations/peers.ts';
import { checkFormat, migrate } from '../../../node/daemon/migrations/upgrade.ts';
import { HTTPS_VARIANT } from '../../../node/http/semantics/vary.ts';
import { demandClock, systemClock } from '../../../node/platform/clock.ts';
import { KnownPeers } from '../../../node/storage/known-peers.ts';
import {
  ACCURACY,
  HISTORY,
  LEARNED,
  NEURAL_NETWORK,
  openDatabase,
  openStore,
  openStoreFiles,
  type Store,
} from '../../../node/storage/storage.ts';
import { verifyByPop } from '../../../protocol/cluster/membership/pop-key.ts';
import type { Key16 } from '../../../protocol/core/ids.ts';
import type { Database, Table } from '../../../protocol/core/ports/database.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { encode } from '../../../protocol/core/wire/codec.ts';
import { History } from '../../../protocol/demand/history.ts';
import { verifyNotice } from '../../../protocol/purge/notices/notice.ts';
import { Sites } from '../../../protocol/sites/sites.ts';
import { pathOf } from '../../compat/releases/fixtures.ts';
import { http, scratch, startDaemon } from '../../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../../e2e/origin.ts';
import { execute } from '../../support/package.ts';
import { CountingMetrics, silentLog } from '../../support/step-clock.ts';
import { popOf } from '../../unit/purge/invalidation/pops.ts';
import { FirstRelease, HOST } from './first-release.ts';

/** Every change of the disk counts as a step. After the last allowed one, nothing changes, as after a crash. */
const disk = {
  stepsLeft: Number.POSITIVE_INFINITY,
  /** The kinds of changes that have failed. */
  failed: new Set<string>(),
  counted:
    <A extends unknown[], R>(kind: string, change: (...args: A) => Promise<R>) =>
    async (...args: A): Promise<R> => {
      if (disk.stepsLeft-- > 0) return change(...args);
      disk.failed.add(kind);
      throw Object.assign(new Error('no space left'), { code: 'ENOSPC' });
    },
};

// This file has its process to itself, so it can replace these functions for all modules.
const { open, rename, unlink, rm, writeFile } = fs;
Object.assign(fs, {
  async open(...args: Parameters<typeof open>) {
    const file = await open(...args);
    return Object.assign(file, {
      writev: disk.counted('writev', file.writev.bind(file)),
      truncate: disk.counted('truncate', file.truncate.bind(file)),
    });
  },
  rename: disk.counted('rename', rename),
  unlink: disk.counted('unlink', unlink),
  rm: disk.counted('rm', rm),
  writeFile: disk.counted('writeFile', writeFile),
});
syncBuiltinESMExports();

const OTHER = popOf(7);
const LONG = `/${'long/'.repeat(60)}`;
const world = {
  clock: systemClock,
  demand: demandClock(systemClock, { offsetMs: 0, speed: 1 }),
  random: seededRandom(1),
  log: silentLog,
  metrics: new CountingMetrics(),
};

const configOf = (flags: Record<string, string> = {}): Config =>
  loadConfig({ flags: { 'data-dir': scratch(onTestFinished), origin: 'http://127.0.0.1:9', ...flags } });

async function withDatabase<T>(config: Config, use: (database: Database) => Promise<T>): Promise<T> {
  const database = await openDatabase(config, world);
  try {
    return await use(database);
  } finally {
    await database.close();
  }
}

/** Does what the daemon does before it opens the store. */
const upgrade = (config: Config): Promise<void> =>
  withDatabase(config, async (real) => {
    const database: Database = {
      close: () => real.close(),
      table: (spec) => {
        const table = real.table(spec);
        return Object.assign(table, { batch: disk.counted('batch', table.batch.bind(table)) });
      },
    };
    if ((await checkFormat(config.dataDir, database, world)) === 'old')
      await migrate(config, await loadIdentity(config, Date.now()), database, world);
  });

async function written(
  config: Config,
  write: (old: FirstRelease) => Promise<unknown>,
): Promise<FirstRelease> {
  const old = await FirstRelease.create(config);
  await write(old);
  await old.database.close();
  return old;
}

const withStore = <T>(config: Config, use: (store: Store) => Promise<T>): Promise<T> =>
  withDatabase(config, async (database) => {
    const identity = await loadIdentity(config, Date.now());
    const store = await openStore(config, identity, new Sites(identity.charter), true, database, {
      ...world,
      yieldTurn: () => setImmediate(),
      ...(await openStoreFiles(config, identity, world)),
    });
    try {
      await store.replicas.loaded;
      return await use(store);
    } finally {
      await store.replicas.close();
      await store.blobs.close();
      await store.notices.close();
      await store.archive.close();
    }
  });

/** Returns `stale`, `missing`, or the hash of the body that a client would get. */
async function stateOf({ replicas, blobs }: Store, key16: Key16): Promise<string> {
  const [replica] = await replicas.load(key16);
  if (!replica) return 'missing';
  if (replicas.validity(replica) === 'stale' || replica.receivedAt === 0) return 'stale';
  return hash('sha256', replica.body ?? (await buffer(blobs.read(replica.content))));
}

const filesIn = (directory: string): string[] =>
  readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .filter((name) => statSync(join(directory, name)).isFile())
    .sort();

async function rowsOf<V>(table: Table<V>): Promise<Record<string, V>> {
  const rows: Record<string, V> = {};
  for await (const [key, value] of table.entries()) rows[key] = value;
  return rows;
}

/** Writes a record of every kind. Returns the state that each path must have after the migration. */
async function writeEverything(old: FirstRelease): Promise<Record<string, string>> {
  const { self } = old.identity;
  const expected: Record<string, string> = {};
  const store = async (path: string, body: Buffer, state?: string, more = {}) => {
    expected[path] = state ?? hash('sha256', body);
    return old.store({ path, body, ...more });
  };
  const small = randomBytes(100);
  await store('/small', small);
  await store('/same-body', small);
  await store('/empty', Buffer.alloc(0), undefined, { isEncrypted: true });
  for (const size of [65_536, 300_000, 1_100_000]) {
    await store(`/plain-${size}`, randomBytes(size));
    await store(`/encrypted-${size}`, randomBytes(size), undefined, { isEncrypted: true });
  }
  old.blob(randomBytes(10), false);

  await old.purge(self, 10, 'url', '/own-hard');
  await old.purge(self, 11, 'tag', 'own-soft', true);
  await old.purge(self, 12, 'prefix', LONG);
  await old.purge(OTHER, 20, 'prefix', '/other-hard');
  await old.purge(OTHER, 21, 'url', '/other-soft', true);
  await store('/own-hard', small, 'missing');
  await store('/own-soft', small, 'stale');
  await store(`${LONG}file`, small, 'missing');
  await store('/other-hard/before', small, 'missing');
  await store('/other-hard/after', small, undefined, { fence: [[OTHER, 20]] });
  await store('/other-soft', small, 'stale');
  await store('/outdated', small, 'stale');
  await old.version('/outdated', Buffer.alloc(1_100_000), 2);

  const { database } = old;
  const region = ['eu', [30, 1_000, 2_000, 3, 4], []];
  const row = [
    1,
    'default',
    [100, 1, 0, 5, 6, 30, 1_000, 2_000, 3, 4],
    [],
    [region],
    [[self, 1_000, 2_000, 30]],
  ];
  await database.table(HISTORY).put(old.key16('/small'), row);
  const sums = [1, 2, 3, 4, -5, 6, 7, 8];
  await rawTable(database, 'accuracy').put('id', encode([1, 'mean', 'young', 'eu', sums, sums]));
  const numbers = Float64Array.from({ length: 4 + PARAMETERS }, (_, index) => index);
  const network = Buffer.concat([Buffer.from('PGR1'), Buffer.from(numbers.buffer)]);
  await database.table(LEARNED).put('network', Buffer.concat([network, hash('sha256', network, 'buffer')]));
  await database.table(LEARNED).put('foresight', { edition: 1, signals: [['webhook', [1]]] });
  await rawTable(database, 'agreement').put(`${old.identity.cluster!.genesis.slice(0, 16)}/own/1`, small);
  return expected;
}

async function expectMigrated(config: Config, old: FirstRelease, expected: Record<string, string>) {
  expect(filesIn(join(config.dataDir, 'blobs'))).toHaveLength(4);
  await withStore(config, async (store) => {
    const states = Object.keys(expected).map(async (path) => [path, await stateOf(store, old.key16(path))]);
    expect(Object.fromEntries(await Promise.all(states))).toEqual(expected);

    const { database, notices, replicas } = store;
    const purges = [...notices.ledger.list()].sort((a, b) => a.seq - b.seq);
    for (const purge of purges) verifyNotice(purge, verifyByPop);
    // The soft purge of the site stands for the long prefix, and replaces the earlier soft purge.
    expect(purges).toMatchObject([
      { seq: 10, body: { soft: false, target: { scope: old.key16('/own-hard') } } },
      { seq: 12, body: { soft: true, target: { kind: 'prefix', length: 0 } } },
    ]);
    expect(notices.damaged).toBe(false);
    expect((await replicas.load(old.key16('/other-hard/after')))[0]!.fence.get(OTHER)).toBe(20);
    const [large] = await replicas.load(old.key16('/plain-1100000'));
    expect(await database.table(VERSIONS).get(large!.key16)).toMatchObject({ content: large!.content });

    const history = new History();
    expect(history.restore(Object.entries(await rowsOf(database.table(HISTORY))) as never)).toBe(0);
    expect(history.get(old.key16('/small'))).toMatchObject({
      size: 100,
      total: 30,
      last: 2_000,
      recent: 4,
      regions: [{ region: 'eu', total: 30, first: 1_000, last: 2_000, recent: 4 }],
      pops: [{ last: 2_000, total: 30 }],
    });
    expect(await rowsOf(database.table(ACCURACY))).toMatchObject({
      id: { class: 'young', next: { signed: -5 } },
    });
    const network = await database.table(NEURAL_NETWORK).get('network');
    expect([network?.trial, network?.parameters[0]]).toEqual([{ series: 1, without: 2, with: 3 }, 4]);
    expect(await rowsOf(database.table(LEARNED))).toEqual({ signals: [['webhook', [1]]] });
    for (const name of ['replicas', 'agreement', 'renamedBlobs'] as const)
      expect(await rowsOf(rawTable(database, name))).toEqual({});
  });
}

describe('The migration of a directory of the first release', () => {
  it('has the same result wherever it is interrupted', async () => {
    const source = configOf();
    let expected = {};
    const old = await written(source, async (old) => {
      expected = await writeEverything(old);
    });
    const config = configOf();
    for (let steps = 0, isInterrupted = true; isInterrupted; steps += 1) {
      rmSync(config.dataDir, { recursive: true });
      for (const file of filesIn(source.dataDir))
        cpSync(join(source.dataDir, file), join(config.dataDir, file));
      disk.stepsLeft = steps;
      await upgrade(config).catch((error) => expect(String(error.message)).toContain('no space left'));
      isInterrupted = disk.stepsLeft < 0;
      disk.stepsLeft = Number.POSITIVE_INFINITY;
      await upgrade(config);
      await expectMigrated(config, old, expected);
    }
    // The number of steps depends on the random hashes, which may share a folder.
    expect([...disk.failed].sort()).toEqual(['batch', 'rename', 'truncate', 'unlink', 'writeFile', 'writev']);
  });

  it('says that it continues when the disk is full', async () => {
    const config = configOf();
    await written(config, writeEverything);
    disk.stepsLeft = 3;
    onTestFinished(() => {
      disk.stepsLeft = Number.POSITIVE_INFINITY;
    });
    await expect(upgrade(config)).rejects.toMatchObject({
      code: 'STORE_FULL',
      message: expect.stringContaining('continues at the next start'),
    });
  });

  it('drops only the responses that are damaged', async () => {
    const config = configOf();
    const good = randomBytes(70_000);
    const old = await written(config, async (old) => {
      await old.store({ path: '/good', body: good });
      rmSync(await old.store({ path: '/0', body: randomBytes(10) }));
      truncateSync(await old.store({ path: '/1', body: randomBytes(1_100_000) }), 500_000);
      for (const [index, size] of [200, 200, 70_000, 70_000].entries()) {
        const file = await old.store({
          path: `/${2 + index}`,
          body: randomBytes(size),
          isEncrypted: index % 2 === 1,
        });
        writeFileSync(file, readFileSync(file).fill(0, 140, 160));
      }
      await old.store({ path: '/6', body: randomBytes(10), headers: [['no name', '']] });
      await rawTable(old.database, 'replicas').put(old.key16('/7'), randomBytes(50));
    });
    await upgrade(config);
    expect(filesIn(join(config.dataDir, 'blobs'))).toHaveLength(1);
    await withStore(config, async (store) => {
      expect(await stateOf(store, old.key16('/good'))).toBe(hash('sha256', good));
      expect(store.replicas.usage().replicas).toBe(1);
    });
  });

  it('passes on that purges were lost', async () => {
    const config = configOf();
    await written(config, async (old) =>
      rawTable(old.database, 'notices').del(await old.purge(OTHER, 1, 'url', '/lost')),
    );
    await upgrade(config);
    expect(await withStore(config, async ({ notices }) => notices.damaged)).toBe(true);
  });

  it.each([
    ['127.0.0.1:1', '1GiB', ['']],
    ['https://127.0.0.1:1', '1GiB', [HTTPS_VARIANT]],
    ['127.0.0.1:1,https://127.0.0.1:2', '1GiB', ['', HTTPS_VARIANT]],
    ['http://127.0.0.1:1,https://127.0.0.1:2', '1200KiB', [HTTPS_VARIANT]],
  ])('keeps a response for the schemes of %s with a budget of %s', async (listen, budget, variants) => {
    const tls = listen.includes('https') ? { 'http-tls-directory': scratch(onTestFinished) } : {};
    const config = configOf({ http: listen, 'storage-budget': budget, 'storage-max-object': '1MiB', ...tls });
    const old = await written(config, async (old) => {
      await old.store({ path: '/small', body: randomBytes(60_000) });
      await old.store({ path: '/large', body: randomBytes(1_030_000) });
    });
    await upgrade(config);
    const replicas = await withStore(config, async ({ replicas }) => replicas.load(old.key16('/small')));
    expect(replicas.map(({ variant }) => variant).sort()).toEqual(variants);
  });

  it('fetches a response again that another PoP had purged softly, and then serves it as a hit', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const config = configOf({ origin: origin.url });
    const { headers, body } = await http({ url: `${origin.url}/page` });
    expect(body).toEqual(bodyOf('/page', 1, origin.sizeOf('/page')));
    await written(config, async (old) => {
      await old.store({
        path: '/page',
        body,
        etag: headers.etag!,
        headers: [['surrogate-key', headers['surrogate-key']!]],
      });
      await old.purge(OTHER, 1, 'url', '/page', true);
    });
    const daemon = await startDaemon(config.dataDir, ['--origin', origin.url]);
    onTestFinished(async () => void (await daemon.stop()));
    const get = () => http({ url: `${daemon.ready.http}/page`, headers: { host: HOST } });
    expect((await get()).headers['cache-status']).toMatch(/fwd=stale.*fwd-status=200/);
    await expect.poll(async () => (await get()).headers['cache-status']).toContain('; hit');
    expect((await get()).body).toEqual(body);
  });

  describe('of a cluster member', () => {
    async function recorded(): Promise<{ directory: string; config: Config }> {
      const directory = scratch(onTestFinished);
      await execute('tar', [
        '--extract',
        '--file',
        pathOf('429bf85', 'state.tar.gz'),
        '--directory',
        directory,
      ]);
      return { directory, config: configOf({ 'data-dir': join(directory, 'fra1') }) };
    }

    it('does not start without the key of the member', async () => {
      const { config } = await recorded();
      const before = filesIn(join(config.dataDir, 'blobs'));
      await expect(upgrade(config)).rejects.toMatchObject({
        code: 'CONFIG_INVALID',
        message: expect.stringContaining('cluster.certificate is not set'),
      });
      expect(filesIn(join(config.dataDir, 'blobs'))).toEqual(before);
    });

    it('keeps the addresses of its peers', async () => {
      const { directory, config: standalone } = await recorded();
      const file = (name: string) => join(directory, 'operator', name);
      const config = loadConfig({
        flags: {
          'data-dir': standalone.dataDir,
          'cluster-key': file('fra1.key'),
          'cluster-certificate': file('fra1.pem'),
          'cluster-charter': file('charter.pem'),
        },
      });
      await upgrade(config);
      const { cards } = await withDatabase(config, (database) => KnownPeers.open(database, world));
      const { membership } = await loadIdentity(config, Date.now() + 86_400_000);
      const { pops, recordedAt } = JSON.parse(readFileSync(pathOf('429bf85', 'state.json'), 'utf8'));
      expect(formerPeers(cards, membership!, recordedAt)).toEqual([
        expect.stringMatching(new RegExp(`^/ip4/127.0.0.1/tcp/\\d+/p2p/${pops.nyc1.id}$`)),
      ]);
      expect(formerPeers(cards, membership!, Date.UTC(2200))).toEqual([]);
    });
  });
});

describe('The format of a data directory', () => {
  const contentOf = (directory: string) =>
    filesIn(directory).map((name) => [name, hash('sha256', readFileSync(join(directory, name)))]);

  it.each([
    [{ format: FORMAT + 1 }, `data of format ${FORMAT + 1}`],
    [{ parts: { ...PARTS, blobs: 99 } }, 'blobs of format 99'],
  ])('of a newer release is refused, and no byte changes: %#', async (newer, message) => {
    const config = configOf();
    await upgrade(config);
    const file = join(config.dataDir, 'format.json');
    writeFileSync(
      file,
      JSON.stringify({ ...JSON.parse(readFileSync(file, 'utf8')), release: '9.0.0', ...newer }),
    );
    const before = contentOf(config.dataDir);
    await expect(startDaemon(config.dataDir)).rejects.toThrow(
      new RegExp(`exited with 1.*\\(9\\.0\\.0\\).*${message}.*STORE_FORMAT`, 's'),
    );
    expect(contentOf(config.dataDir)).toEqual(before);
  });

  it.each([FORMAT + 1, FORMAT - 1])('is refused if the database states %i', async (format) => {
    const config = configOf();
    await withDatabase(config, (database) => database.table(META).put('format', format));
    await expect(upgrade(config)).rejects.toMatchObject({ code: 'STORE_FORMAT' });
    expect(await withDatabase(config, (database) => rowsOf(database.table(META)))).toEqual({ format });
  });

  it.each(['format.json', 'sites'])('is recognized by %s if its row is lost', async (witness) => {
    const config = configOf();
    if (witness === 'format.json') await upgrade(config);
    await withDatabase(config, async (database) => {
      const meta = database.table(META);
      await meta.del('format');
      await meta.put('incarnation', 1);
      if (witness === 'sites') await meta.put('sites', 1);
      expect(await checkFormat(config.dataDir, database, world)).toBe('current');
      expect(await meta.get('format')).toBe(FORMAT);
    });
  });

  it('is stated by each purge token, and newer tokens are not overwritten', async () => {
    const tokens = new PurgeTokens(scratch(onTestFinished));
    const fields = { name: 'cms', site: 'www' as never, createdAt: 1, expiresAt: null };
    await tokens.create(fields);
    const [stored] = JSON.parse(readFileSync(tokens.file, 'utf8'));
    expect(stored.format).toBe(1);
    const newer = JSON.stringify([{ ...stored, format: 2 }]);
    writeFileSync(tokens.file, newer);
    await expect(tokens.create({ ...fields, name: 'shop' })).rejects.toThrow('a newer release');
    expect(readFileSync(tokens.file, 'utf8')).toBe(newer);
  });
});
