import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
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

describe.runIf(installed('systemd-analyze', 'python3'))('The system call filter of the systemd unit', () => {
  it.each([
    { version: 'this systemd', unknown: [] },
    { version: 'a systemd that does not know cachestat', unknown: ['cachestat'] },
  ])('leaves the fast paths on with $version', ({ unknown }) => {
    // A filter cannot read the file mode that openat2 gets, so these settings block the whole call.
    const blocked = /^(RestrictSUIDSGID|DynamicUser)=yes/m.test(UNIT) ? [...unknown, 'openat2'] : unknown;
    const listed = /^SystemCallFilter=(.*)/m.exec(UNIT)![1]!.split(' ').flatMap(callsOf);
    const allowed = listed.filter((name) => !blocked.includes(name));
    const probe = [process.execPath, '--input-type=module', '--eval', PROBE] as const;
    expect(run('python3', '-c', CONFINE, allowed.join(' '), ...probe)).toBe(run(...probe));
  });
});
