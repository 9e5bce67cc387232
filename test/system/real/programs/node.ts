import { join } from 'node:path';
import { NPM_PACKAGES } from '../../../support/programs.ts';

export const npmPackage = (name: string): string => join(NPM_PACKAGES, name);

/** Returns the arguments for a stage that run a script. It can require the packages of `.ci/programs`. */
export const nodeScript = (script: string, ...args: string[]) =>
  [process.execPath, ['-e', script, ...args], { env: { NODE_PATH: NPM_PACKAGES } }] as const;
