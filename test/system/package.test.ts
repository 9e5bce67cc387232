import { spawn } from 'node:child_process';
import { globSync, mkdirSync, readdirSync, readFileSync, statSync, symlinkSync } from 'node:fs';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { VERSION } from '../../node/platform/version.ts';
import { awaitReady, http, scratch } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { execute, ROOT } from '../support/package.ts';
import { freePort } from '../support/ports.ts';
import { findProgram, installed } from '../support/programs.ts';

/** The files that the build writes. The libraries in its scripts are those of package.json, with their own. */
const GENERATED =
  /^(?:chunks\/.*\.js|bin\/presage|node\/platform\/commit\.txt|share\/(?:man|bash-completion|zsh|fish)\/.*|share\/doc\/presage\/copyright)$/;
/** The packages with one binary each, and who else has code or data in it. A new one must be examined. */
const IN_BINARIES: Readonly<Record<string, readonly string[]>> = {
  'Node.js': ['OpenSSL', 'V8'],
  'classic-level': ['The LevelDB Authors', 'snappy/COPYING'],
  'sodium-native': ['Frank Denis', 'Colin Percival', 'libjstl'],
  koffi: ['Niels Martign', 'node-addon-api'],
  'msgpackr-extract': ['Kris Zyp'],
  'dbip-country-mmdb': ['DB-IP.com', 'creativecommons.org/licenses/by/4.0'],
};

describe.runIf(installed('dpkg-deb'))('The unpacked package', () => {
  const directory = scratch(afterAll);
  const at = (...names: string[]) => join(directory, ...names);
  /** The launcher finds only `readlink`, and so no Node of this machine. */
  const options = { cwd: directory, env: { PATH: at('bin') } };

  function start(program: string, dataDir: string, flags: string[]) {
    const args = ['start', '--data-dir', dataDir, '--http', '127.0.0.1:0', '--dns', '127.0.0.1:0', ...flags];
    const child = spawn(program, args, { ...options, stdio: ['ignore', 'pipe', 'pipe'] });
    onTestFinished(() => void child.kill('SIGKILL'));
    return awaitReady(child, dataDir);
  }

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
    const flags = ['--origin', origin.url, '--preset', 'static', '--http-threads', '2', '--rpc', rpc];
    const pop = await start(program, dataDir, flags);

    const url = `${pop.ready.http}/logo.png`;
    await expect.poll(async () => (await http({ url })).headers['cache-status']).toContain('; hit');
    origin.versions.set('/logo.png', 2);
    await execute(program, ['purge', url, '--data-dir', dataDir], options);
    expect((await http({ url })).body).toEqual(bodyOf('/logo.png', 2, 4_000));
    for (const page of ['/', '/dashboard/main.js', '/dashboard/page.css'])
      expect((await http({ url: `http://${rpc}${page}` })).status).toBe(200);
    expect(await pop.stop()).toBe(0);
  });

  // The sources would add 30 to 70 MB for stripping their types, depending on what the compile cache holds.
  it.each([
    [1, 200],
    [2, 200 + 2 * 60],
  ])('starts with http.threads = %i in less than %i MB of memory', async (threads, megabytes) => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const flags = ['--origin', origin.url, '--http-threads', String(threads)];
    const pop = await start(at('presage/bin/presage'), at(`threads-${threads}`), flags);
    const [, kib] = /VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pop.process.pid}/status`, 'utf8'))!;
    expect(1024 * Number(kib)).toBeLessThan(megabytes * 1e6);
  });

  it('has a notice for every file of someone else', async () => {
    const [, ...parts] = readFileSync(at('usr/share/doc/presage/copyright'), 'utf8').split(
      /^=== (\S+) .*===$/m,
    );
    const noticeOf = (name: string) =>
      parts.find((_, index) => index % 2 === 1 && parts[index - 1] === name) ?? '';
    const expectNotice = (name: string, reason: string) =>
      expect(noticeOf(name), `${name}, for ${reason}`).toMatch(/copyright|licen[cs]e|passed on under/i);
    const own = new Set(
      (
        await execute('git', ['ls-files', '--cached', '--others', '--exclude-standard'], { cwd: ROOT })
      ).stdout.split('\n'),
    );
    const files = globSync('**', { cwd: at('presage') }).filter((file) =>
      statSync(at('presage', file)).isFile(),
    );
    const binaries: string[] = [];
    for (const file of files) {
      const [, library] = /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(file) ?? [];
      const owner = file.startsWith('libexec/') ? 'Node.js' : library;
      if (owner) expectNotice(owner, file);
      else if (!own.has(file.replace('share/doc/presage/', '').replace(/\.js$/, '.ts')))
        expect(file).toMatch(GENERATED);
      if (owner && /\.(?:node|wasm|so|mmdb)$|\/node$/.test(file)) binaries.push(owner);
    }
    expect(binaries.map((name) => basename(name).replace(/-linux-.*/, '')).sort()).toEqual(
      Object.keys(IN_BINARIES).sort(),
    );
    for (const name of binaries)
      for (const holder of IN_BINARIES[basename(name).replace(/-linux-.*/, '')]!)
        expect(noticeOf(name.replace(/.*\/(.*)-linux-.*/, '$1')), name).toContain(holder);
    const { dependencies } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));
    for (const name of Object.keys(dependencies))
      expectNotice(
        JSON.parse(readFileSync(join(ROOT, 'node_modules', name, 'package.json'), 'utf8')).name,
        'the bundle',
      );
    expect(noticeOf('xz-decompress')).toContain('Igalia');
    expectNotice('GeoNames', 'the centers of population');
  });

  it('depends on every library that its binaries load', async () => {
    const words = async (script: string, ...args: string[]) =>
      (await execute('sh', ['-c', script, 'sh', ...args])).stdout.split(/[\s,]+/).filter(Boolean);
    const binaries = globSync(['presage/libexec/node', 'presage/**/*.node'], { cwd: directory }).map((one) =>
      at(one),
    );
    const needed = await words(
      `readelf -d "$@" | sed -n 's/.*NEEDED.*\\[\\(.*\\)]/\\1/p' | sort -u`,
      ...binaries,
    );
    const deb = at(readdirSync(directory).find((name) => name.endsWith('.deb'))!);
    const provided = await words(
      `dpkg --listfiles $(dpkg-deb --field "$1" Depends | sed 's/([^)]*)//g; s/,//g')`,
      deb,
    );
    expect(needed).toContain('libc.so.6');
    expect(provided.map((path) => basename(path))).toEqual(expect.arrayContaining(needed));
  });

  it('has checksums that match', async () => {
    expect((await execute('sha256sum', ['--check', 'SHA256SUMS'], { cwd: directory })).stdout).toMatch(
      /tar\.gz: OK.*deb: OK/s,
    );
  });
});
