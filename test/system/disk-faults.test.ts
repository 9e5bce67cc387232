import { execFileSync, spawnSync } from 'node:child_process';
import {
  appendFileSync,
  chmodSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, type TestContext } from 'vitest';
import { type Daemon, http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { startOrigin, type TestOrigin } from '../e2e/origin.ts';
import { available } from '../support/programs.ts';

const HOST = 'files.example';

const get = (daemon: Daemon, path: string) =>
  http({ url: `${daemon.ready.http}${path}`, headers: { host: HOST } });
const purge = (daemon: Daemon, path: string) => daemon.rpc('purge', { url: `http://${HOST}${path}` });
const status = (daemon: Daemon) =>
  daemon.rpc<{ ready: boolean; lacks: string[]; storage: { replicas: number } }>('status');

async function origin(): Promise<TestOrigin> {
  const started = await startOrigin();
  onTestFinished(() => started.close());
  return started;
}

async function start(dataDir: string, { url }: TestOrigin, ...flags: string[]): Promise<Daemon> {
  const daemon = await startDaemon(dataDir, ['--origin', url, '--http-warm', 'off', ...flags]);
  onTestFinished(async () => void (await daemon.stop('SIGKILL')));
  return daemon;
}

function smallDisk({ skip }: TestContext, inodes = 1_000): string {
  const directory = scratch(onTestFinished);
  const isMounted =
    spawnSync('mount', ['-t', 'tmpfs', '-o', `size=40m,nr_inodes=${inodes}`, 'tmpfs', directory]).status ===
    0;
  skip(!available('the right to mount a file system, as root or with `unshare -rm`,', isMounted));
  onTestFinished(() => void execFileSync('umount', ['--lazy', directory]));
  return directory;
}

/** Fills the disk, then issues more purges than fit into the last block of the database's log. */
async function purgeOnFullDisk(daemon: Daemon): Promise<void> {
  expect(() => writeFileSync(join(daemon.dataDir, 'filler'), Buffer.alloc(40 << 20))).toThrow(/ENOSPC/);
  for (let n = 0; n < 30; n += 1) await purge(daemon, `/other/${n}`);
}

/** Creates empty files until the disk has no inode left. */
function takeInodes({ dataDir }: Daemon): void {
  mkdirSync(join(dataDir, 'filler'));
  expect(() => {
    for (let n = 0; ; n += 1) writeFileSync(join(dataDir, 'filler', `${n}`), '');
  }).toThrow(/ENOSPC/);
}

describe('Daemon on a disk without inodes', () => {
  const SMALL_STORE = ['--storage-budget', '32MiB', '--storage-max-object', '4MiB'];
  const isHit = async (daemon: Daemon, path: string) =>
    /; hit/.test(String((await get(daemon, path)).headers['cache-status']));

  it.for([50_000, 600_000])('evicts old responses for new ones of %i bytes', async (size, context) => {
    const server = await origin();
    server.sizeOf = (path) => (path.startsWith('/old') ? 600_000 : size);
    const daemon = await start(smallDisk(context), server, ...SMALL_STORE);
    for (let n = 0; n < 20; n += 1) await get(daemon, `/old/${n}`);
    await until('all are stored', async () => (await status(daemon)).storage.replicas === 20);
    takeInodes(daemon);
    for (let n = 0; n < 2_000_000 / size; n += 1)
      await until(`response ${n} is stored`, () => isHit(daemon, `/new/${n}`));
    await until('nothing is missing', async () => (await status(daemon)).lacks.length === 0);
  });

  it('stores new responses after evictions have left many empty folders', async (context) => {
    const server = await origin();
    server.sizeOf = () => 150_000;
    const daemon = await start(smallDisk(context, 100), server, ...SMALL_STORE);
    for (let n = 0; n < 200; n += 1) await get(daemon, `/old/${n}`);
    for (let n = 0; n < 10; n += 1) await until(`response ${n} is stored`, () => isHit(daemon, `/new/${n}`));
    await until('nothing is missing', async () => (await status(daemon)).lacks.length === 0);
    expect((await status(daemon)).storage.replicas).toBeGreaterThan(20);
  });

  it('says so if it has nothing to evict, and recovers', async (context) => {
    const server = await origin();
    server.sizeOf = () => 600_000;
    const daemon = await start(smallDisk(context), server, ...SMALL_STORE);
    takeInodes(daemon);
    expect((await get(daemon, '/file')).body).toHaveLength(600_000);
    await expect
      .poll(async () => (await status(daemon)).lacks.join())
      .toContain('responses cannot be written (STORE_FULL)');
    rmSync(join(daemon.dataDir, 'filler'), { recursive: true });
    await until('it is stored', () => isHit(daemon, '/file'));
    expect((await status(daemon)).lacks).toEqual([]);
  });
});

describe('Daemon on a faulty disk', () => {
  it.each([
    ['a flipped bit', (log: Buffer, at: number) => log.fill(log[at + 20]! ^ 1, at + 20, at + 21)],
    ['a lost write', (log: Buffer, at: number) => log.subarray(0, at)],
  ])('reports a purge that %s has removed, and revalidates the response', async (_name, damage) => {
    const [dataDir, server] = [scratch(onTestFinished), await origin()];
    const first = await start(dataDir, server);
    await get(first, '/page');
    await until('it is stored', async () => (await status(first)).storage.replicas === 1);
    const log = join(dataDir, 'db', readdirSync(join(dataDir, 'db')).find((name) => name.endsWith('.log'))!);
    const { size } = statSync(log);
    await first.rpc('purge', { url: `http://${HOST}/page`, soft: true });
    await first.stop('SIGKILL');
    writeFileSync(log, damage(readFileSync(log), size));
    const second = await start(dataDir, server);
    expect((await status(second)).lacks.join()).toContain('purges were lost');
    await get(second, '/page');
    // The repair is another purge, which may cause one more revalidation.
    expect(server.asked.get('/page')).toBeOneOf([2, 3]);
    await until('it is a hit again', async () =>
      /; hit/.test(String((await get(second, '/page')).headers['cache-status'])),
    );
  });

  it('is not ready while a full disk refuses purges', async (context) => {
    const dataDir = smallDisk(context);
    // Without a reserve, as if it were used up.
    mkdirSync(join(dataDir, 'db.reserve'));
    const daemon = await start(dataDir, await origin());
    await expect(purgeOnFullDisk(daemon)).rejects.toThrow(/is full/);
    const { ready, lacks } = await status(daemon);
    expect([ready, lacks[0]]).toEqual([false, expect.stringContaining('cannot be written (STORE_FULL)')]);
    rmSync(join(daemon.dataDir, 'filler'));
    await until('it is ready again', async () => (await status(daemon)).ready);
  });

  it('starts on a full disk, keeps its purges across a crash, and recovers when there is room', async (context) => {
    const [dataDir, server] = [smallDisk(context), await origin()];
    const fill = () =>
      expect(() => appendFileSync(join(dataDir, 'filler'), Buffer.alloc(40 << 20))).toThrow();
    const first = await start(dataDir, server);
    for (const path of ['/kept', '/purged']) await get(first, path);
    await until('both are stored', async () => (await status(first)).storage.replicas === 2);
    await first.stop('SIGTERM');
    fill();
    const second = await start(dataDir, server);
    await purge(second, '/purged');
    await second.stop('SIGKILL');
    fill();
    const third = await start(dataDir, server);
    for (const path of ['/kept', '/purged']) expect((await get(third, path)).status).toBe(200);
    expect([server.asked.get('/purged'), (await status(third)).ready]).toEqual([2, true]);
    rmSync(join(dataDir, 'filler'));
    await until('the database can be written', async () =>
      third.log().includes('database can be written again'),
    );
    await third.stop('SIGKILL');
    expect((await status(await start(dataDir, server))).lacks).toEqual([]);
  });

  it.for([60_000, 2_000_000])('evicts responses of %i bytes for its database', async (size, context) => {
    const server = await origin();
    server.sizeOf = () => size;
    const daemon = await start(
      smallDisk(context),
      server,
      '--storage-budget',
      '64MiB',
      '--storage-memory',
      '8MiB',
      '--storage-max-object',
      '8MiB',
    );
    const count = 24_000_000 / size;
    for (let n = 0; n < count; n += 1) await get(daemon, `/file/${n}`);
    await until('all are stored', async () => (await status(daemon)).storage.replicas === count);
    await purgeOnFullDisk(daemon);
    await until('some are evicted', async () => (await status(daemon)).storage.replicas < count);
  });

  it('hides its data from other users in a directory that they can read', async () => {
    const dataDir = scratch(onTestFinished);
    chmodSync(dataDir, 0o755);
    mkdirSync(join(dataDir, 'db'), { mode: 0o755 });
    await start(dataDir, await origin());
    expect(readdirSync(dataDir).filter((name) => statSync(join(dataDir, name)).mode & 0o077)).toEqual([]);
  });
});
