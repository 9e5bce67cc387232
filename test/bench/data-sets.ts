// Finds the public data sets, which are not part of the repository.

import { existsSync } from 'node:fs';
import { homedir } from 'node:os';
import { resolve } from 'node:path';
import { UNAVAILABLE } from './data/catalogue.ts';

export const DATA_FOLDER: string = resolve(
  process.env.PRESAGE_DATA ?? resolve(homedir(), '.cache/presage/data'),
);

/** Returns the path of a data set, or undefined if it is missing. */
export function dataPath(name: string): string | undefined {
  const path = resolve(DATA_FOLDER, name);
  return existsSync(path) ? path : undefined;
}

/** Returns the message for a missing data set. */
export const absent = (name: string): string =>
  name in UNAVAILABLE
    ? `${name} not found. It cannot be fetched, because ${UNAVAILABLE[name]}`
    : `${name} not found in ${DATA_FOLDER}: fetch it with "npm run data", or set PRESAGE_DATA to its folder`;

/** Returns the path of a data set. Throws if it is missing. */
export function dataFile(name: string): string {
  const path = dataPath(name);
  if (path === undefined) throw new Error(absent(name));
  return path;
}
