import { access } from 'node:fs/promises';
import { join } from 'node:path';

/** The file that marks a directory of `storage.disks`. It vanishes with the mount, even if the mount point stays. */
export const LABEL_FILE = 'presage-disk.json';
/** The folders that a store has on each disk. */
export const DISK_FOLDERS = ['responses', 'blobs'];

const isAbsent = (path: string): Promise<boolean> =>
  access(path).then(
    () => false,
    ({ code }: NodeJS.ErrnoException) => code === 'ENOENT' || code === 'ENOTDIR',
  );

/** Whether a directory of the store has neither its label nor, as the data directory does, the database. */
export const hasVanished = async (disk: string): Promise<boolean> =>
  (await isAbsent(join(disk, LABEL_FILE))) && isAbsent(join(disk, 'db'));
