import { spawn } from 'node:child_process';
import { mkdirSync, readdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { VERSION } from '../../node/platform/version.ts';
import { awaitReady, http, scratch } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { execute, ROOT } from '../support/package.ts';
import { freePort } from '../support/ports.ts';
import { findProgram, installed } from '../support/programs.ts';

describe.runIf(installed('dpkg-deb'))('The unpacked package', () => {
  const directory = scratch(afterAll);
  const at = (...names: string[]) => join(directory, ...names);
  /** The launcher finds only `readlink`, and so no Node of this machine. */
  const options = { cwd: directory, env: { PATH: at('bin') } };

  beforeAll(async () => {
    await execute('npm', ['run', 'package', '--', '--out', directory], { cwd: ROOT });
    const built = (ending: string) => at(readdirSync(directory).find((name) => name.endsWith(ending))!);
    await execute('tar', ['-xf', built('.tar.gz'), '-C', directory]);
    await execute('dpkg-deb', ['--extract', built('.deb'), directory]);
    mkdirSync(at('bin'));
    symlinkSync(findProgram('readlink')!, at('bin/readlink'));
  });

  it.each([
    ['tarball', 'presage/bin/presage'],
    ['deb', 'usr/bin/presage'],
  ])('caches, purges and shows its dashboard, from the %s', async (name, path) => {
    const [program, dataDir, rpc] = [at(path), at(name), `127.0.0.1:${await freePort()}`];
    expect((await execute(program, ['--version'], options)).stdout).toContain(VERSION);
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const flags = [
      ...['--data-dir', dataDir, '--origin', origin.url, '--preset', 'static', '--http-threads', '2'],
      ...['--http', '127.0.0.1:0', '--dns', '127.0.0.1:0', '--rpc', rpc],
    ];
    const child = spawn(program, ['start', ...flags], { ...options, stdio: ['ignore', 'pipe', 'pipe'] });
    onTestFinished(() => void child.kill('SIGKILL'));
    const pop = await awaitReady(child, dataDir);

    const url = `${pop.ready.http}/logo.png`;
    await expect.poll(async () => (await http({ url })).headers['cache-status']).toContain('; hit');
    origin.versions.set('/logo.png', 2);
    await execute(program, ['purge', url, '--data-dir', dataDir], options);
    expect((await http({ url })).body).toEqual(bodyOf('/logo.png', 2, 4_000));
    for (const page of ['/', '/dashboard/main.js', '/dashboard/page.css'])
      expect((await http({ url: `http://${rpc}${page}` })).status).toBe(200);
    expect(await pop.stop()).toBe(0);
  });
});
