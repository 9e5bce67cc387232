import { closeSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { libcFunction } from '../platform/libc.ts';
import { isCached, openIfCached, preparePageCache, readIfCached } from '../platform/page-cache.ts';

/** A faster way to read the store, which does not work here. */
export interface PathOff {
  readonly name: keyof typeof PATHS;
  readonly effect: string;
  readonly remedy: string;
}

const PATHS = {
  extents: {
    effect: 'large files are hashed for each client, instead of being sent from the page cache',
    remedy: 'Allow the system calls mincore and cachestat, for example in SystemCallFilter.',
  },
  opens: {
    effect: 'hits open their files through the thread pool',
    remedy: 'Use Linux 5.12 or later, and allow the system call openat2, which RestrictSUIDSGID blocks.',
  },
  reads: {
    effect: 'hits read the page cache through the thread pool',
    remedy: 'Allow the system call preadv2, and use a file system with RWF_NOWAIT, such as ext4 or XFS.',
  },
};

/** Tries each fast path of Linux on a small file. Returns none if that cannot be read. */
export async function fastPathsOff(path: string): Promise<PathOff[]> {
  const file = process.platform === 'linux' && (await open(path).catch(() => undefined));
  if (!file) return [];
  try {
    await preparePageCache();
    const hasLibc = await libcFunction('int getpagesize()');
    const byte = Buffer.alloc(1);
    await file.read(byte, 0, 1, 0);
    const opened = openIfCached(path);
    if (opened !== undefined) closeSync(opened);
    const works = {
      extents: isCached(file.fd, 0, 1),
      opens: opened !== undefined,
      reads: readIfCached(file.fd, byte, 0),
    };
    return (Object.keys(PATHS) as PathOff['name'][])
      .filter((name) => !works[name])
      .map((name) => ({
        name,
        ...PATHS[name],
        ...(!hasLibc && { remedy: 'Install the optional package koffi.' }),
      }));
  } catch {
    return [];
  } finally {
    await file.close();
  }
}
