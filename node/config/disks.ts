import { resolve } from 'node:path';
import { DISKS_MAX } from '../../protocol/core/blob-table.ts';
import { parseSize, printSize } from './units.ts';

/** A directory of the store, and the bytes that it may take. */
export interface DiskSpec {
  readonly path: string;
  readonly budget: number;
}

interface Stored {
  readonly dataDir: string;
  readonly storage: { readonly budget: number; readonly disks: readonly DiskSpec[] };
}

export const disksOf = ({ dataDir, storage }: Stored): readonly DiskSpec[] =>
  storage.disks.length > 0 ? storage.disks : [{ path: dataDir, budget: storage.budget }];

export const budgetOf = (disks: readonly DiskSpec[]): number =>
  disks.reduce((sum, { budget }) => sum + budget, 0);

export function parseDisks(items: readonly unknown[], base: string): DiskSpec[] {
  const disks = items.map((item) => {
    const [, path, size] = /^(.+?)\s*=\s*([^=]+)$/.exec(String(item)) ?? [];
    const budget = size ? parseSize(size) : 0;
    if (!path || budget === 0)
      throw new Error('expected a directory and its budget, such as "/mnt/a/presage=900GiB"');
    return { path: resolve(base, path), budget };
  });
  if (new Set(disks.map(({ path }) => path)).size < disks.length)
    throw new Error('list each directory only once');
  if (disks.length > DISKS_MAX) throw new Error(`expected at most ${DISKS_MAX} directories`);
  return disks;
}

export const printDisks = (disks: readonly DiskSpec[]): string =>
  disks.map(({ path, budget }) => `${path}=${printSize(budget)}`).join(',');
