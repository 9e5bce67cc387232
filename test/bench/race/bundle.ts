import { execFileSync } from 'node:child_process';
import { join, resolve } from 'node:path';
import { scratch } from '../../e2e/daemon.ts';
import { say } from '../processes.ts';

const BUNDLER = resolve(import.meta.dirname, '../../../.ci/package/bundle.ts');

/**
 * Builds the bundle that operators install, unless `TEST_PROGRAM` names a program. Returns its main file, which
 * becomes `PRESAGE` in all child processes.
 */
export function useBundle(): string {
  if (process.env.TEST_PROGRAM === undefined) {
    say('building the bundle');
    const directory = scratch((remove) => void process.once('exit', remove));
    execFileSync(process.execPath, ['--no-warnings', BUNDLER, directory]);
    process.env.TEST_PROGRAM = join(directory, 'node/presage.js');
    // Each temporary bundle would leave its compiled code in the user's home.
    process.env.NODE_COMPILE_CACHE = join(directory, 'compiled');
  }
  return resolve(process.env.TEST_PROGRAM);
}
