import { randomUUID } from 'node:crypto';
import { closeSync, fsyncSync, openSync, renameSync, writeFileSync } from 'node:fs';
import { mkdir, readdir, readFile, rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import * as v from 'valibot';
import { PresageError } from '../../protocol/core/errors.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { type DiskSpec, disksOf } from '../config/disks.ts';
import type { Config } from '../config/keys.ts';
import { BlobFiles, diskError } from './blobs/files.ts';
import { openDirectory } from './disk.ts';
import { DiskSet } from './disks/disk-set.ts';
import { fastPathsOff, type PathOff } from './fast-paths.ts';
import { SEGMENT_FILE } from './segments/segment.ts';

// A store may span several disks. Each has its own segments and blobs, and a record lies on the disk of its body, so the
// loss of a disk costs only its files.
//
// A disk that is away misses purges and newer versions. So each disk has a *label* with a random id, and the *roll* in
// the data directory lists the ids of those that have missed nothing. Any other disk is emptied when it comes back.
// A store that has only ever used its data directory has neither file.

const ROLL = { name: 'disks.json', schema: v.object({ store: v.string(), disks: v.array(v.string()) }) };
const LABEL = { name: 'presage-disk.json', schema: v.object({ store: v.string(), disk: v.string() }) };
/** The id of a data directory without a label. */
const UNLABELED = 'dataDir';

type Roll = v.InferOutput<typeof ROLL.schema>;

export interface StoreDisks {
  /** The directories that worked at the start, by the numbers of `set`. */
  readonly paths: readonly string[];
  readonly set: DiskSet;
  /** The reason for each directory that is not in use. */
  readonly failures: ReadonlyMap<string, string>;
  /** Those that are off on any disk. */
  readonly fastPathsOff: readonly PathOff[];
}

/** Prepares the directories of the store, and leaves out those that fail. Throws `STORE_IO` if all do. */
export async function openDisks(
  config: Pick<Config, 'dataDir' | 'storage'>,
  { clock, log }: Pick<World, 'clock' | 'log'>,
): Promise<StoreDisks> {
  const { dataDir, storage } = config;
  const failures = new Map<string, string>();
  const known = await readJson(dataDir, ROLL);
  if (!known && storage.disks.length === 0)
    return {
      paths: [dataDir],
      set: new DiskSet([storage.budget]),
      failures,
      fastPathsOff: await probe([dataDir]),
    };
  const roll = known ?? { store: randomUUID(), disks: [UNLABELED] };
  const working: (DiskSpec & { readonly id: string })[] = [];
  const fail = (path: string, { message: reason }: Error): void => {
    failures.set(path, reason);
    log.error('a disk is not used, and its responses will be fetched again', { path, reason });
  };
  const writeRoll = (except?: string): void => {
    const disks = working.filter(({ path }) => path !== except && !failures.has(path)).map(({ id }) => id);
    // A PoP must also start on a full disk.
    if (String(disks) !== String(roll.disks)) writeJson(join(dataDir, ROLL.name), { ...roll, disks });
  };
  if (!known) writeJson(join(dataDir, ROLL.name), roll);
  for (const disk of disksOf(config))
    try {
      const taken = working.map(({ id }) => id);
      working.push({ ...disk, id: await prepare(disk.path, disk.path === dataDir, roll, taken, log) });
    } catch (error) {
      fail(disk.path, error as Error);
    }
  if (working.length === 0)
    throw new PresageError(
      'STORE_IO',
      `storage.disks: no directory can be used: ${[...failures.values()].join('; ')}`,
    );
  writeRoll();
  roll.disks = working.map(({ id }) => id);
  const paths = working.map(({ path }) => path);
  if (!paths.includes(dataDir) && (await segmentsIn(dataDir)).length > 0)
    log.warn('storage.disks omits the data directory, so you can delete its folders responses and blobs', {
      dataDir,
    });
  const giveUp = (disk: number, error: Error): boolean => {
    try {
      writeRoll(paths[disk]);
    } catch {
      return false;
    }
    fail(paths[disk]!, error);
    return true;
  };
  const budgets = working.map(({ budget }) => budget);
  return {
    paths,
    set: new DiskSet(budgets, { now: () => clock.monotonic(), giveUp }),
    failures,
    fastPathsOff: await probe(paths),
  };
}

/** A directory has a label, or is the data directory. */
async function probe(paths: readonly string[]): Promise<PathOff[]> {
  const files = paths.flatMap((path) => [join(path, LABEL.name), join(path, 'format.json')]);
  const found = (await Promise.all(files.map(fastPathsOff))).flat();
  return [...new Map(found.map((one) => [one.name, one])).values()];
}

/** Returns the id of a directory that is ready for use. Throws why it is not. */
async function prepare(
  path: string,
  isDataDir: boolean,
  { store, disks }: Roll,
  taken: readonly string[],
  log: World['log'],
): Promise<string> {
  // The directory is never created: without its mount, it would fill the disk of the system.
  const names = await readdir(path);
  const label = await readJson(path, LABEL);
  const isForeign = label ? label.store !== store : names.includes('responses') || names.includes('blobs');
  if (isForeign && !isDataDir)
    throw new Error(`${path} has the files of another store, and must be emptied first`);
  let id = label?.disk ?? (isDataDir ? UNLABELED : '');
  if (taken.includes(id))
    throw new Error(`${path} is the same as another directory of the list, or a copy of it`);
  if (!disks.includes(id)) {
    const segments = await segmentsIn(path);
    if (segments.length > 0)
      log.warn('a disk is emptied, because it has missed purges while it was away', { path });
    // Blobs without records are deleted in the background.
    await rm(join(path, 'responses'), { recursive: true, force: true });
    syncFolder(path);
    id = randomUUID();
    writeJson(join(path, LABEL.name), { store, disk: id });
  }
  for (const name of ['responses', 'blobs']) await mkdir(join(path, name), { recursive: true, mode: 0o700 });
  // What would stop the start later must fail here.
  await (await BlobFiles.open(join(path, 'blobs'))).sweep(0, Number.POSITIVE_INFINITY);
  const folder = await openDirectory(join(path, 'responses'));
  for (const name of await segmentsIn(path)) await (await folder.open(name)).close();
  return id;
}

function unlessMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error;
}

async function segmentsIn(path: string): Promise<string[]> {
  const names = await readdir(join(path, 'responses')).catch(unlessMissing);
  return names?.filter((name) => SEGMENT_FILE.test(name)) ?? [];
}

async function readJson<T>(
  folder: string,
  { name, schema }: { readonly name: string; readonly schema: v.GenericSchema<T> },
): Promise<T | undefined> {
  const path = join(folder, name);
  try {
    const text = await readFile(path, 'utf8').catch(unlessMissing);
    return text === undefined ? undefined : v.parse(schema, JSON.parse(text));
  } catch (error) {
    throw new PresageError(
      'STORE_IO',
      `${path} cannot be read; restore or delete it: ${String(error)}`,
      {},
      error,
    );
  }
}

function writeJson(path: string, value: unknown): void {
  try {
    writeFileSync(`${path}.new`, `${JSON.stringify(value)}\n`, { mode: 0o600, flush: true });
    renameSync(`${path}.new`, path);
    syncFolder(dirname(path));
  } catch (error) {
    throw diskError(error, path);
  }
}

function syncFolder(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}
