import { execFile } from 'node:child_process';
import { join, resolve } from 'node:path';
import { promisify } from 'node:util';

export const ROOT = resolve(import.meta.dirname, '../..');
export const execute = promisify(execFile);

/** Builds and packs Presage into `directory`. Returns the path of the package, and the files in it. */
export async function pack(directory: string): Promise<{ path: string; files: string[] }> {
  const { stdout } = await execute('npm', ['pack', '--silent', '--pack-destination', directory], {
    cwd: ROOT,
  });
  const path = join(directory, stdout.trim());
  const listed = await execute('tar', ['--list', '--file', path], { maxBuffer: 1 << 26 });
  return {
    path,
    files: listed.stdout
      .trim()
      .replace(/^package\//gm, '')
      .split('\n'),
  };
}

/** Installs a package globally below `prefix`. This also puts its dependencies into the cache of npm. */
export const install = (name: string, prefix: string) =>
  execute('npm', ['install', '--global', '--prefix', prefix, '--prefer-offline', '--no-audit', name]);
