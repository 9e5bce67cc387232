import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../node/admin/rpc/methods/methods.ts';
import { http, PRESAGE, scratch, startDaemon } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';
import { ROOT } from '../support/package.ts';
import { installed } from '../support/programs.ts';

const UNIT = readFileSync(join(ROOT, 'node/examples/systemd/presage.service'), 'utf8');

/** Runs a command that may use only the listed system calls. Like systemd, it skips names that libseccomp lacks. */
const CONFINE = `
import ctypes, os, sys
ALLOW, EPERM = 0x7fff0000, 0x50001
seccomp = ctypes.CDLL('libseccomp.so.2')
seccomp.seccomp_init.restype = ctypes.c_void_p
context = ctypes.c_void_p(seccomp.seccomp_init(EPERM))
for name in sys.argv[1].split():
    seccomp.seccomp_rule_add(context, ALLOW, seccomp.seccomp_syscall_resolve_name(name.encode()), 0)
assert seccomp.seccomp_load(context) == 0
os.execv(sys.argv[2], sys.argv[2:])`;

/** Prints which fast paths work for a file in the page cache. */
const PROBE = `
import { openSync, readFileSync } from 'node:fs';
import { isCached, openIfCached, preparePageCache, readIfCached } from './node/platform/page-cache.ts';
await preparePageCache();
const file = openSync('LICENSE');
const bytes = readFileSync(file);
const opens = openIfCached('LICENSE') !== undefined;
console.log({ opens, reads: readIfCached(file, bytes, 0), knowsPages: isCached(file, 0, 1) });`;

const run = (program: string, ...args: string[]): string =>
  execFileSync(program, args, { cwd: ROOT, encoding: 'utf8' });

/** Returns the system calls of a group such as `@system-service`, or the call itself. */
const callsOf = (name: string): string[] =>
  name.startsWith('@')
    ? (run('systemd-analyze', 'syscall-filter', name).match(/(?<=^ +)[@\w-]+$/gm) ?? []).flatMap(callsOf)
    : [name];

const allowedExcept = (blocked: readonly string[]): string =>
  /^SystemCallFilter=(.*)/m
    .exec(UNIT)![1]!
    .split(' ')
    .flatMap(callsOf)
    .filter((name) => !blocked.includes(name))
    .join(' ');

describe.runIf(installed('systemd-analyze', 'python3'))('The system call filter of the systemd unit', () => {
  it.each([
    { version: 'this systemd', unknown: [] },
    { version: 'a systemd that does not know cachestat', unknown: ['cachestat'] },
  ])('leaves the fast paths on with $version', ({ unknown }) => {
    // A filter cannot read the file mode that openat2 gets, so these settings block the whole call.
    const blocked = /^(RestrictSUIDSGID|DynamicUser)=yes/m.test(UNIT) ? [...unknown, 'openat2'] : unknown;
    const probe = [process.execPath, '--input-type=module', '--eval', PROBE] as const;
    expect(run('python3', '-c', CONFINE, allowedExcept(blocked), ...probe)).toBe(run(...probe));
  });

  it.each([
    { blocked: ['mincore', 'cachestat', 'openat2'], off: ['extents', 'opens'] },
    { blocked: [], off: [] },
  ])('lets a PoP without $blocked serve ranges cheaply, and name what is off', async ({ blocked, off }) => {
    const [origin, dataDir, size] = [await startOrigin(), scratch(onTestFinished), 1_000_000];
    origin.sizeOf = () => size;
    let pid: number | undefined;
    const launcher = ['python3', '-c', CONFINE, allowedExcept(blocked)];
    const pop = await startDaemon(
      dataDir,
      ['--origin', origin.url],
      (id) => {
        pid = id;
      },
      launcher,
    );
    onTestFinished(() => pop.stop('SIGKILL').then(() => origin.close()));
    const url = `${pop.ready.http}/film`;
    const status = () => pop.rpc<Result<'status'>>('status');
    await http({ url });
    await expect.poll(async () => (await status()).storage.replicas).toBe(1);
    const bytesRead = () => Number(/rchar: (\d+)/.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1]);
    const [before, whole] = [bytesRead(), bodyOf('/film', 1, size)];
    for (let at = 0; at < size; at += 20_000) {
      const { body } = await http({ url, headers: { range: `bytes=${at}-${at + 19_999}` } });
      expect(body.equals(whole.subarray(at, at + 20_000))).toBe(true);
    }
    expect(bytesRead() - before).toBeLessThan(15 * size);
    // `reads` depends on the file system.
    const found = (await status()).fastPathsOff?.filter(({ name }) => name !== 'reads') ?? [];
    expect(found.map(({ name }) => name)).toEqual(off);
    for (const command of ['status', 'doctor']) {
      const { stdout } = spawnSync(process.execPath, [PRESAGE, command, '--data-dir', dataDir], {
        cwd: ROOT,
      });
      for (const { effect } of found) expect(String(stdout).replace(/\s+/g, ' ')).toContain(effect);
    }
  });
});
