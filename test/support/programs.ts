import { existsSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';

/** Where `.ci/install` puts the programs that do not come from Debian. */
const OWN = resolve(import.meta.dirname, '../../.ci/programs');
export const NPM_PACKAGES = join(OWN, 'node_modules');

/** Returns the path of `python` with huggingface_hub, of `ollama` or of `weed`. They are not in `PATH`. */
export const modelProgram = (name: string): string => join(OWN, 'models/bin', name);

/** The search path for programs that tests run. */
export const PATH = [join(NPM_PACKAGES, '.bin'), join(OWN, 'conda/bin'), process.env.PATH, '/usr/sbin'].join(
  delimiter,
);

/** Returns the path of a program, if it is installed. An absolute path may name any file. */
export const findProgram = (name: string): string | undefined =>
  PATH.split(delimiter)
    .map((directory) => resolve(directory, name))
    .find(existsSync);

/** Whether a test can run that needs `what`. In CI, it throws instead, so that no test is skipped unnoticed. */
export function available(
  what: string,
  isThere: boolean,
  hint = '`.ci/install --long` installs what the tests need',
): boolean {
  if (isThere) return true;
  const problem = `${what} is missing; ${hint}`;
  if (process.env.CI) throw new Error(problem);
  console.warn(`skipped: ${problem}`);
  return false;
}

/** Whether all these programs are installed; see `available`. */
export const installed = (...names: readonly string[]): boolean =>
  names.every((name) => available(name, findProgram(name) !== undefined));
