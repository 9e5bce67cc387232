import { execFile } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { http, scratch, startDaemon, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { installed } from '../support/programs.ts';

const SOURCE = join(import.meta.dirname, '../support/hanging-disk.c');
const filesOf = (name: string): string[] =>
  [5_000, 100_000, 3_000_000].flatMap((bytes) =>
    Array.from({ length: bytes > 100_000 ? 1 : 8 }, (_, at) => `/${bytes}/${name}-${at}`),
  );

describe.runIf(installed('cc'))('A PoP whose disk hangs', () => {
  it.concurrent.for([
    { what: 'one of two disks', names: ['bad', 'good'] },
    { what: 'the only disk', names: ['bad'] },
    { what: 'the data directory', names: [] },
  ])(
    'serves without $what, and keeps its responses',
    { timeout: 150_000 },
    async ({ names }, { onTestFinished }) => {
      const root = scratch(onTestFinished);
      const [bad, flag, library] = [join(root, 'bad'), join(root, 'flag'), join(root, 'hang.so')];
      await promisify(execFile)('cc', ['-shared', '-fPIC', '-o', library, SOURCE, '-ldl']);
      for (const name of names) mkdirSync(join(root, name));
      const origin = await startOrigin();
      origin.sizeOf = (path) => Number(path.split('/')[1]);
      const disks = names.flatMap((name) => ['--storage-disks', `${join(root, name)}=400MiB`]);
      const launch = () =>
        startDaemon(
          names.length > 0 ? join(root, 'data') : bad,
          ['--origin', origin.url, '--http-own-requests', 'off', ...disks],
          undefined,
          ['env', `LD_PRELOAD=${library}`, `HANGING_DISK=${bad}/`, `HANGING_FLAG=${flag}`],
        );
      let pop = await launch();
      onTestFinished(async () => void (await Promise.all([pop.stop('SIGKILL'), origin.close()])));
      const send = (path: string, method = 'GET') =>
        http({ url: `${pop.ready.http}${path}`, method, headers: { host: 'www.test' } });
      /** Also checks the bodies. */
      const areHits = async (paths: readonly string[]): Promise<boolean> => {
        const hits = paths.map(async (path) => {
          const { body, headers } = await send(path);
          expect(body.equals(bodyOf(path, origin.versions.get(path) ?? 1, origin.sizeOf(path))), path).toBe(
            true,
          );
          return headers['cache-status']?.includes('; hit');
        });
        return (await Promise.all(hits)).every(Boolean);
      };
      const isNamed = async () =>
        (await pop.rpc<Result<'status'>>('status')).problems.some(
          ({ code, subject }) => code === 'DISK_FAILED' && subject === bad,
        );

      const [kept, read, written] = [filesOf('kept'), filesOf('read'), filesOf('written')];
      await until('all are stored', () => areHits([...kept, ...read, ...written]));
      await pop.stop();
      pop = await launch();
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
      await Promise.all(written.map((path) => send(path, 'PUT')));
      await areHits([...read, ...filesOf('new'), ...filesOf('later')]);
      if (names.length > 1) await until('the other disk stores', () => areHits(filesOf('later')));

      rmSync(flag);
      await until('the disk is used', async () => !(await isNamed()));
      expect(await areHits(kept)).toBe(true);
      await until('it stores again', () => areHits([...read, ...written]));
      expect(await pop.stop()).toBe(0);
    },
  );
});
