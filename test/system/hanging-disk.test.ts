import { execFile } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, type TestContext } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { startCluster } from '../e2e/cluster.ts';
import { http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { installed } from '../support/programs.ts';

const SOURCE = join(import.meta.dirname, '../support/hanging-disk.c');
const filesOf = (name: string): string[] =>
  [5_000, 100_000, 3_000_000].flatMap((bytes) =>
    Array.from({ length: bytes > 100_000 ? 1 : 8 }, (_, at) => `/${bytes}/${name}-${at}`),
  );

/** Returns the command that starts a program whose files below `bad` hang while `flag` exists. */
async function hangingLauncher(root: string, bad: string, flag: string): Promise<string[]> {
  const library = join(root, 'hang.so');
  await promisify(execFile)('cc', ['-shared', '-fPIC', '-o', library, SOURCE, '-ldl']);
  return ['env', `LD_PRELOAD=${library}`, `HANGING_DISK=${bad}/`, `HANGING_FLAG=${flag}`];
}

/** Starts a PoP with these disks. While `flag` exists, the one named `bad` hangs, or else the data directory. */
async function start(
  onTestFinished: TestContext['onTestFinished'],
  names: readonly string[],
  flags: readonly string[] = [],
) {
  const root = scratch(onTestFinished);
  const [bad, flag] = [join(root, 'bad'), join(root, 'flag')];
  const launcher = await hangingLauncher(root, bad, flag);
  for (const name of names) mkdirSync(join(root, name));
  const origin = await startOrigin();
  origin.sizeOf = (path) => Number(path.split('/')[1]);
  const disks = names.flatMap((name) => ['--storage-disks', `${join(root, name)}=400MiB`]);
  const launch = () =>
    startDaemon(
      names.includes('bad') ? join(root, 'data') : bad,
      ['--origin', origin.url, '--http-own-requests', 'off', ...disks, ...flags],
      undefined,
      launcher,
    );
  let pop = await launch();
  onTestFinished(async () => void (await Promise.all([pop.stop('SIGKILL'), origin.close()])));
  const send = (path: string, method = 'GET') =>
    http({ url: `${pop.ready.http}${path}`, method, headers: { host: 'www.test' } });
  /** Also checks the bodies. */
  const areHits = async (paths: readonly string[]): Promise<boolean> => {
    const hits = paths.map(async (path) => {
      const { body, headers } = await send(path);
      expect(
        body.equals(bodyOf(path, origin.versions.get(path) ?? 1, origin.sizeOf(path))),
        `${path}: ${headers['cache-status']}`,
      ).toBe(true);
      return headers['cache-status']?.includes('; hit');
    });
    return (await Promise.all(hits)).every(Boolean);
  };
  const problems = async () => (await pop.rpc<Result<'status'>>('status')).problems;
  const isNamed = async () =>
    (await problems()).some(({ code, subject }) => code === 'DISK_FAILED' && subject === bad);

  const restart = async (signal?: 'SIGKILL') => {
    await pop.stop(signal);
    rmSync(flag, { force: true });
    pop = await launch();
  };
  return { bad, flag, origin, send, areHits, problems, isNamed, restart, stop: () => pop.stop() };
}

/** Starts two PoPs. While `flag` exists, the data directory of the second hangs. */
async function startPair(onTestFinished: TestContext['onTestFinished']) {
  const root = scratch(onTestFinished);
  const flag = join(root, 'flag');
  const launcher = await hangingLauncher(root, join(root, 'pop1', 'data'), flag);
  const origin = await startOrigin();
  origin.maxAge = 3_600;
  const cluster = await startCluster(root, 2, {
    origin: origin.url,
    launcher: (pop) => (pop === 1 ? launcher : []),
  });
  onTestFinished(async () => {
    await Promise.all([...cluster.pops.map((pop) => pop.stop('SIGKILL')), origin.close()]);
  });
  await cluster.meshed();
  const send = (pop: number, path: string, method = 'GET') =>
    http({ url: `${cluster.pops[pop]!.ready.http}${path}`, method, headers: { host: 'www.test' } });
  const isCurrent = async (pop: number, path: string) =>
    (await send(pop, path)).body.equals(bodyOf(path, origin.versions.get(path) ?? 1, origin.sizeOf(path)));
  return { flag, origin, cluster, send, isCurrent };
}

describe.runIf(installed('cc'))('A PoP whose disk hangs', () => {
  it.concurrent.for([
    { what: 'one of two disks', names: ['bad', 'good'] },
    { what: 'the only disk', names: ['bad'] },
    { what: 'the data directory', names: [] },
  ])(
    'serves without $what, and keeps its responses',
    { timeout: 240_000 },
    async ({ names }, { onTestFinished }) => {
      const { bad, flag, origin, send, areHits, isNamed, stop, restart } = await start(onTestFinished, names);
      const [kept, read, written] = [filesOf('kept'), filesOf('read'), filesOf('written')];
      await until('all are stored', () => areHits([...kept, ...read, ...written]));
      await restart();
      await areHits(['/5000/first']);
      // Drops the files from the page cache.
      await promisify(execFile)('find', [
        join(bad, 'responses'),
        join(bad, 'blobs'),
        ...'-type f -exec dd of={} oflag=nocache conv=notrunc,nocreat,fdatasync count=0 status=none ;'.split(
          ' ',
        ),
      ]);
      writeFileSync(flag, '');
      await areHits([...read, ...filesOf('new')]);
      await until('the disk is named', isNamed);
      for (const path of written) origin.versions.set(path, 2);
      for (const { status } of await Promise.all(written.map((path) => send(path, 'PUT'))))
        expect(status).toBe(200);
      await areHits([...read, ...filesOf('new'), ...filesOf('later')]);
      if (names.length > 1) await until('the other disk stores', () => areHits(filesOf('later')));

      rmSync(flag);
      await until('the disk is used', async () => !(await isNamed()));
      expect(await areHits(kept)).toBe(true);
      await until('it stores again', () => areHits([...read, ...written]));
      expect(await stop()).toBe(0);
    },
  );

  it.concurrent('replaces responses without its database', { timeout: 240_000 }, async ({
    onTestFinished,
  }) => {
    const { flag, origin, send, areHits, problems, stop } = await start(onTestFinished, ['good']);
    const paths = filesOf('replaced');
    const isUnwritable = async () => (await problems()).some(({ code }) => code === 'PURGES_UNWRITABLE');
    origin.maxAge = 0;
    for (const version of [1, 2, 3, 4, 5]) {
      if (version === 3) writeFileSync(flag, '');
      if (version === 5) await until('the database is named', isUnwritable);
      for (const path of paths) origin.versions.set(path, version);
      await areHits(paths);
      await send('/0/beacon', 'POST');
    }
    rmSync(flag);
    await until('the database is used', async () => !(await isUnwritable()));
    expect(await stop()).toBe(0);
  });

  it.concurrent('serves while it evicts', { timeout: 240_000 }, async ({ onTestFinished }) => {
    const { flag, areHits, isNamed, stop } = await start(onTestFinished, [], ['--storage-budget', '32MiB']);
    for (let round = 0; round < 10; round += 1) await areHits(filesOf(`old${round}`));
    const misses = ['a', 'b', 'c', 'd'].flatMap(filesOf).map((path) => areHits([path]));
    await Promise.race(misses);
    writeFileSync(flag, '');
    await Promise.all([...misses, areHits(filesOf('new'))]);
    await until('the disk is named', isNamed);
    await areHits(filesOf('later'));
    rmSync(flag);
    await until('it stores again', () => areHits(filesOf('last')));
    expect(await stop()).toBe(0);
  });

  it.concurrent('applies writes again after a kill', { timeout: 240_000 }, async ({ onTestFinished }) => {
    const { flag, origin, send, areHits, restart } = await start(onTestFinished, ['bad']);
    const [kept, written] = [filesOf('kept'), filesOf('written')];
    await until('all are stored', () => areHits([...kept, ...written]));
    await restart();
    await areHits(written);
    writeFileSync(flag, '');
    for (const path of written) origin.versions.set(path, 2);
    await Promise.all(written.map((path) => send(path, 'PUT')));
    await restart('SIGKILL');
    await areHits(written);
    expect(await areHits(kept)).toBe(true);
  });

  it.concurrent('exchanges writes with its peers', { timeout: 240_000 }, async ({ onTestFinished }) => {
    const { flag, origin, send, isCurrent } = await startPair(onTestFinished);
    const areCurrent = () => Promise.all([isCurrent(0, '/page'), isCurrent(1, '/page')]);
    expect(await areCurrent()).toEqual([true, true]);
    writeFileSync(flag, '');
    for (const [at, writer] of [1, 0, 1].entries()) {
      origin.versions.set('/page', at + 2);
      await send(writer, '/page', 'PUT');
      await until(`the other PoP has version ${at + 2}`, () => isCurrent(1 - writer, '/page'));
      expect(await areCurrent()).toEqual([true, true]);
    }
  });

  it.concurrent('lets its peer purge a folder', { timeout: 240_000 }, async ({ onTestFinished }) => {
    const { flag, origin, cluster, send, isCurrent } = await startPair(onTestFinished);
    const paths = ['/folder/a', '/folder/b'] as const;
    for (const [pop, path] of paths.entries())
      await until(`${path} is stored`, async () =>
        /; hit/.test((await send(pop, path)).headers['cache-status']!),
      );
    // A stop makes the stored response durable.
    await cluster.pops[1]!.stop();
    await cluster.restart(1);
    await cluster.meshed();
    writeFileSync(flag, '');
    for (const path of paths) origin.versions.set(path, 2);
    await send(1, '/folder/', 'DELETE');
    await until('the peer has the new version', () => isCurrent(0, paths[0]));
    await cluster.pops[1]!.stop('SIGKILL');
    rmSync(flag);
    await cluster.restart(1);
    await until('the killed PoP has the new version', () => isCurrent(1, paths[1]));
  });
});
