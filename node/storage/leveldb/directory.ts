import { hash } from 'node:crypto';
import { copyFile, mkdir, mkdtemp, readdir, rename, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import { Level } from 'level';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { reasonOf, storeError } from './errors.ts';
import { checkTable } from './table-file.ts';

/** Size of the test file that shows that a disk has room. It exceeds the space that LevelDB needs to replay its log. */
const PROBE_BYTES = 8 << 20;
/** Folder into which LevelDB's repair moves the files that it has replaced. */
const LOST = 'lost';

export type LevelStore = Level<string, Uint8Array>;
/** In Node, `Level` is classic-level, whose `repair` and `compactRange` the types of `level` omit. */
type Repairing = typeof Level & { repair(location: string): Promise<void> };
type Compacting = LevelStore & { compactRange(start: string, end: string): Promise<void> };

export type LevelOptions = Pick<World, 'log' | 'metrics'>;

export interface Opened {
  readonly store: LevelStore;
  /** Whether damage was found, so that records may be lost. */
  readonly isRepaired: boolean;
  /** Set if the disk is full. `store` is then a copy, which must not be written. */
  readonly failure?: PresageError;
  close(): Promise<void>;
}

/**
 * Opens LevelDB in a directory, and repairs it if necessary. LevelDB cannot open without writing, so on a full disk this
 * opens a copy elsewhere. Throws `STORE_LOCKED`, `STORE_FULL` or `STORE_IO`.
 */
export async function openStore(directory: string, options: LevelOptions): Promise<Opened> {
  try {
    const opened = await openChecked(directory, options);
    await removeCopies(directory);
    return opened;
  } catch (error) {
    const failure = storeError(error, directory);
    if (failure.code !== 'STORE_FULL') throw failure;
    for (const place of placesForCopy()) {
      const copy = await openCopy(directory, place, options).catch(() => undefined);
      if (copy) return { ...copy, failure };
    }
    throw failure;
  }
}

/** Throws the system error unless the disk has room for LevelDB to open. */
export async function probeRoom(directory: string): Promise<void> {
  const probe = `${directory}.probe`;
  try {
    await writeFile(probe, Buffer.alloc(PROBE_BYTES), { flush: true, mode: 0o600 });
  } finally {
    await rm(probe, { force: true }).catch(() => undefined);
  }
}

async function openChecked(directory: string, { log, metrics }: LevelOptions): Promise<Opened> {
  const names = await namesIn(directory);
  const tables = names.filter(isTable);
  const { damaged, unreadable } = await faultsOf(directory, tables);
  // LevelDB would take the directory for a new one, and delete its files.
  const isHeadless = !names.includes('CURRENT') && names.some((name) => isTable(name) || isLog(name));
  let reason = 'CURRENT is missing';
  try {
    if (!isHeadless) {
      const store = await openAt(directory);
      // Opening deletes a table that a crash has left unfinished, or writes a new one under its name.
      for (const [name, stamp] of unreadable)
        if ((await stampOf(join(directory, name))) !== stamp) unreadable.delete(name);
      const faulty = tables.filter((name) => damaged.has(name) || unreadable.has(name));
      if (faulty.length === 0) return { store, isRepaired: false, close: () => store.close() };
      await store.close();
      reason = `wrong checksums in ${faulty.join(', ')}`;
    }
  } catch (error) {
    if (storeError(error, directory).code !== 'STORE_CORRUPT') throw error;
    reason = reasonOf(error);
  }
  // A repair without room would drop the records that it cannot write.
  await probeRoom(directory);
  log.warn('the database is damaged; repairing it, some records may be lost', { directory, reason });
  metrics.count('errors_total', { code: 'STORE_CORRUPT' });
  const store = await repair(directory, [...unreadable.keys()]).catch(async (error: unknown) => {
    if (storeError(error, directory).code !== 'STORE_CORRUPT') throw error;
    log.error('the database cannot be repaired; starting an empty one', { reason: reasonOf(error) });
    await setAside(directory, await namesIn(directory));
    return openAt(directory);
  });
  log.warn('the database is repaired', { directory, replacedFiles: join(directory, LOST) });
  return { store, isRepaired: true, close: () => store.close() };
}

/** Returns the names of the damaged tables, and the stamps of the unreadable ones by name. */
async function faultsOf(directory: string, tables: readonly string[]) {
  const damaged = new Set<string>();
  const unreadable = new Map<string, string | undefined>();
  for (const name of tables) {
    // LevelDB reports other errors itself, such as missing permissions.
    const state = await checkTable(join(directory, name)).catch((error: NodeJS.ErrnoException) =>
      error.syscall && error.code !== 'EIO' ? 'intact' : 'unreadable',
    );
    if (state === 'damaged') damaged.add(name);
    if (state === 'unreadable') unreadable.set(name, await stampOf(join(directory, name)));
  }
  return { damaged, unreadable };
}

/** Returns a text that changes when a file is written, or undefined if the file is gone. */
const stampOf = (path: string): Promise<string | undefined> =>
  stat(path).then(
    ({ mtimeMs, size }) => `${mtimeMs} ${size}`,
    () => undefined,
  );

async function openAt(directory: string): Promise<LevelStore> {
  const store: LevelStore = new Level(directory, { keyEncoding: 'utf8', valueEncoding: 'view' });
  await store.open();
  return store;
}

async function repair(directory: string, unreadable: readonly string[]): Promise<LevelStore> {
  await rm(join(directory, LOST), { recursive: true, force: true });
  await setAside(directory, unreadable);
  await (Level as Repairing).repair(directory);
  const store = await openAt(directory);
  // The repair puts all tables on one level, where a look-up could find an old value first.
  await (store as Compacting).compactRange('', '~');
  return store;
}

async function setAside(directory: string, names: readonly string[]): Promise<void> {
  await mkdir(join(directory, LOST), { recursive: true });
  const present = await namesIn(directory);
  for (const name of names.filter((one) => one !== LOST && one !== 'LOCK' && present.includes(one)))
    await rename(join(directory, name), join(directory, LOST, name));
}

/** Places for a copy. The first is in memory, and so has room even if the machine has only one disk. */
const placesForCopy = (): string[] => ['/dev/shm', tmpdir()];
const prefixOf = (directory: string): string =>
  `presage-db-${hash('sha256', resolve(directory)).slice(0, 16)}-`;

/** Opens a copy that consists mostly of links. The link to `LOCK` keeps other processes from the original. */
async function openCopy(directory: string, place: string, options: LevelOptions): Promise<Opened> {
  const copy = await mkdtemp(join(place, prefixOf(directory)));
  const remove = () => rm(copy, { recursive: true, force: true });
  try {
    const names = await namesIn(directory);
    // LevelDB may reuse the numbers above that of its log, and would then write through a link.
    const firstLog = Math.min(...names.filter(isLog).map((name) => Number.parseInt(name, 10)));
    for (const name of names) {
      const isLinked = name === 'LOCK' || (isTable(name) && Number.parseInt(name, 10) < firstLog);
      const isNeeded = isTable(name) || isLog(name) || /^(?:LOCK|CURRENT|MANIFEST-\d+)$/.test(name);
      if (isNeeded) await (isLinked ? symlink : copyFile)(resolve(directory, name), join(copy, name));
    }
    const opened = await openChecked(copy, options);
    await removeCopies(directory, basename(copy));
    return { ...opened, close: () => opened.close().finally(remove) };
  } catch (error) {
    await remove();
    throw error;
  }
}

/** Removes the copies that a killed process has left. Call it only with the lock. */
async function removeCopies(directory: string, except?: string): Promise<void> {
  const prefix = prefixOf(directory);
  for (const place of placesForCopy())
    for (const name of await readdir(place).catch(() => []))
      if (name.startsWith(prefix) && name !== except)
        await rm(join(place, name), { recursive: true, force: true }).catch(() => undefined);
}

const namesIn = (directory: string): Promise<string[]> =>
  readdir(directory).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return [];
    throw new PresageError('STORE_IO', `${directory}: ${error.message}`, { directory }, error);
  });

const isTable = (name: string): boolean => /^\d+\.(?:ldb|sst)$/.test(name);
const isLog = (name: string): boolean => /^\d+\.log$/.test(name);
