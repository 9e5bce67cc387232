/**
 * Finds the public data sets, which are not part of the repository. They are in the folder `PRESAGE_DATA`, by default
 * `../shared/data`.
 */
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';

const FOLDER = resolve(process.env.PRESAGE_DATA ?? resolve(import.meta.dirname, '../../../shared/data'));

/** Returns the path of a data set, or undefined if it is missing. */
export function dataPath(name: string): string | undefined {
  const path = resolve(FOLDER, name);
  return existsSync(path) ? path : undefined;
}

/** Returns the message for a missing data set. */
export const absent = (name: string): string =>
  `${name} not found: get it as docs/measurements.md#data describes, and set PRESAGE_DATA to its folder`;

/** Returns the path of a data set. Throws if it is missing. */
export function dataFile(name: string): string {
  const path = dataPath(name);
  if (path === undefined) throw new Error(absent(name));
  return path;
}
