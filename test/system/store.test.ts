import { execFileSync, execSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, readdirSync, renameSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';

const pathsOf = (name: string, count: number, bytes: number): string[] =>
  Array.from({ length: count }, (_, at) => `/${bytes}/${name}-${at}.bin`);

const UNSHARE = ['--user', '--map-root-user', '--mount'];
const CAN_MOUNT = spawnSync('unshare', [...UNSHARE, 'mount', '-t', 'tmpfs', 'none', '/tmp']).status === 0;

const start = (...flags: string[]) => startBy([], flags);

async function startBy(launcher: readonly string[], flags: readonly string[]) {
  const origin = await startOrigin();
  origin.sizeOf = (path) => Number(path.split('/')[1]);
  const dataDir = scratch(onTestFinished);
  const launch = () => startDaemon(dataDir, ['--origin', origin.url, ...flags], undefined, launcher);
  let pop = await launch();
  onTestFinished(async () => {
    await pop.stop('SIGKILL');
    await origin.close();
  });
  /** Requests the paths, checks their bodies, and returns those that were not hits. */
  const missesOf = async (paths: readonly string[]): Promise<string[]> => {
    const misses: string[] = [];
    for (const path of paths) {
      const { body, headers } = await http({
        url: `${pop.ready.http}${path}`,
        headers: { host: 'www.test' },
      });
      expect(body.equals(bodyOf(path, 1, origin.sizeOf(path))), path).toBe(true);
      if (!headers['cache-status']?.includes('; hit')) misses.push(path);
    }
    return misses;
  };
  const restart = async (meanwhile?: () => void): Promise<void> => {
    expect(await pop.stop()).toBe(0);
    meanwhile?.();
    pop = await launch();
  };
  return { pop, running: () => pop, missesOf, restart, status: () => pop.rpc<Result<'status'>>('status') };
}

describe('The store of a running PoP', () => {
  it('serves every file and stores again after its folders were deleted', async () => {
    const { pop, missesOf } = await start('--http-threads', '2');
    const filesOf = (name: string) => [5_000, 100_000, 3_000_000].flatMap((bytes) => pathsOf(name, 2, bytes));
    await expect.poll(() => missesOf(filesOf('old'))).toEqual([]);
    const folders = ['blobs', 'responses'].map((name) => join(pop.dataDir, name));
    for (const folder of folders) rmSync(folder, { recursive: true });
    const all = [...filesOf('old'), ...filesOf('new')];
    await missesOf(all);
    await expect.poll(() => missesOf(all)).toEqual([]);
    expect(folders.map((folder) => statSync(folder).mode & 0o777)).toEqual([0o700, 0o700]);
  });

  it('says when the number of files limits it, and not their size', async () => {
    const { missesOf, status } = await start('--storage-objects', '1000');
    const codes = async () => (await status()).problems.map(({ code }) => code);
    expect(await codes()).not.toContain('TABLE_FULL');
    await missesOf(pathsOf('many', 1_100, 100));
    await expect.poll(codes).toContain('TABLE_FULL');
  });

  it('does without a disk that vanishes, and keeps what is still valid when it is back', async () => {
    const root = scratch(onTestFinished);
    const [good, bad] = [join(root, 'good'), join(root, 'bad')];
    for (const path of [good, bad]) mkdirSync(path);
    const { running, missesOf, restart, status } = await start(
      '--storage-disks',
      `${good}=100MiB,${bad}=200MiB`,
      '--http-own-requests',
      'off',
    );
    const failed = async () =>
      (await status()).problems.flatMap(({ code, subject }) => (code === 'DISK_FAILED' ? subject : []));
    const filesOf = (name: string) => [5_000, 100_000].flatMap((bytes) => pathsOf(name, 8, bytes));
    const [purged, written] = [filesOf('purged'), filesOf('written')];
    const paths = [...filesOf('kept'), ...purged, ...written];
    await expect.poll(() => missesOf(paths)).toEqual([]);
    await expect.poll(async () => (await status()).storage.replicas).toBe(paths.length);
    renameSync(bad, `${bad}.away`);
    mkdirSync(bad);
    await missesOf(filesOf('new'));
    await expect.poll(failed).toEqual([bad]);
    await expect.poll(() => missesOf(filesOf('new'))).toEqual([]);
    expect(readdirSync(bad)).toEqual([]);
    await restart(() => rmSync(bad, { recursive: true }));
    expect(await failed()).toEqual([bad]);
    for (const path of purged) await running().rpc('purge', { url: `http://www.test${path}` });
    for (const path of written)
      await http({ url: `${running().ready.http}${path}`, method: 'DELETE', headers: { host: 'www.test' } });
    await restart(() => renameSync(`${bad}.away`, bad));
    expect([await missesOf(paths), await failed()]).toEqual([[...purged, ...written], []]);
    expect((await status()).storage.diskBudget).toBe(300 * 2 ** 20);
  });

  it.runIf(CAN_MOUNT)(
    'leaves an empty mount point alone, and takes its disk back while it runs',
    async () => {
      const root = scratch(onTestFinished);
      const [good, device, point] = [join(root, 'good'), join(root, 'device'), join(root, 'point')];
      for (const path of [good, device, point]) mkdirSync(path);
      const namespace = spawn('unshare', [...UNSHARE, 'sh', '-c', 'echo; read end']);
      onTestFinished(() => void namespace.stdin.end());
      await once(namespace.stdout, 'data');
      const enter = ['-t', `${namespace.pid}`, '--user', '--mount', '--preserve-credentials', '--wd'];
      const inside = (...command: string[]) => execFileSync('nsenter', [...enter, ...command]);
      inside('mount', '-t', 'tmpfs', 'none', device);
      inside('mount', '--bind', device, point);
      const { running, missesOf, restart, status } = await startBy(
        ['nsenter', ...enter],
        ['--storage-disks', `${good}=100MiB,${point}=400MiB`, '--http-own-requests', 'off'],
      );
      const hasFailed = async () => (await status()).problems.some(({ code }) => code === 'DISK_FAILED');
      const filesOf = (name: string) => [5_000, 100_000].flatMap((bytes) => pathsOf(name, 4, bytes));
      const [purged, written] = [filesOf('purged'), filesOf('written')];
      const paths = [...filesOf('kept'), ...purged, ...written];
      for (const startsWithout of [false, true]) {
        await expect.poll(() => missesOf(paths)).toEqual([]);
        await expect.poll(async () => (await status()).storage.replicas).toBe(paths.length);
        inside('umount', '--lazy', point);
        await until('the disk is missed', hasFailed);
        if (startsWithout) await restart();
        for (const path of purged) await running().rpc('purge', { url: `http://www.test${path}` });
        for (const path of written)
          await http({
            url: `${running().ready.http}${path}`,
            method: 'DELETE',
            headers: { host: 'www.test' },
          });
        expect([await hasFailed(), readdirSync(point)]).toEqual([true, []]);
        inside('mount', '--bind', device, point);
        await until('the disk is used', async () => !(await hasFailed()));
        expect(await missesOf(paths)).toEqual([...purged, ...written]);
      }
    },
  );

  it.each([
    { purges: 3_000, isKept: true, restarts: true },
    { purges: 12_000, isKept: false, restarts: true },
    { purges: 8_000, isKept: true, restarts: false },
    { purges: 12_000, isKept: false, restarts: false },
  ])(
    'lets no purged file return with a disk that has missed $purges purges (restart: $restarts)',
    async ({ purges, isKept, restarts }) => {
      const disk = join(scratch(onTestFinished), 'disk');
      mkdirSync(disk);
      const { running, missesOf, restart } = await start(
        '--storage-disks',
        `${disk}=1GiB`,
        '--memory-history',
        '1MiB',
        '--http-own-requests',
        'off',
      );
      const [kept, purged] = [pathsOf('kept', 2, 5_000), pathsOf('purged', 2, 6_000)];
      const paths = [...kept, ...purged];
      await expect.poll(() => missesOf(paths)).toEqual([]);
      await restart(() => renameSync(disk, `${disk}.away`));
      await running().rpc('purge', { tag: 'dir-6000' });
      for (let done = 0; done < purges; done += 25) {
        const tag = Array.from({ length: 25 }, (_, at) => `t${done + at}`).join(' ');
        await until('the budget allows it', () =>
          running()
            .rpc('purge', { tag })
            .then(() => true),
        );
      }
      const bringBack = () => renameSync(`${disk}.away`, disk);
      if (restarts) await restart(bringBack);
      else bringBack();
      await until('the disk is used', async () =>
        (await running().rpc<Result<'status'>>('status')).problems.every(
          ({ code }) => code !== 'DISK_FAILED',
        ),
      );
      expect(await missesOf(paths)).toEqual(isKept ? purged : paths);
    },
  );

  it('starts with a new data directory beside its old disk, and names the command that adopts it', async () => {
    const disk = join(scratch(onTestFinished), 'a disk');
    mkdirSync(disk);
    const { pop, missesOf, restart, status } = await start('--storage-disks', `${disk}=1GiB`);
    const paths = pathsOf('file', 2, 100_000);
    await expect.poll(() => missesOf(paths)).toEqual([]);
    await restart(() => rmSync(pop.dataDir, { recursive: true }));
    expect(await missesOf(paths)).toEqual(paths);
    const [, command = 'false'] = /`(rm .*)`/.exec((await status()).lacks.join()) ?? [];
    await restart(() => execSync(command));
    expect((await status()).lacks).toEqual([]);
    await expect.poll(() => missesOf(paths)).toEqual([]);
  });
});
