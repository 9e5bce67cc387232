import { randomUUID } from 'node:crypto';
import { mkdir, readdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { AbsentDisks } from '../../actors/invalidation/missed-writes.ts';
import { DISKS_MAX } from '../../protocol/core/blob-table.ts';
import { codeOf } from '../../protocol/core/errors.ts';
import type { Disk } from '../../protocol/core/ports/disk.ts';
import { untilTick } from '../../protocol/core/ports/waiting.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { type DiskSpec, disksOf } from '../config/disks.ts';
import type { Config } from '../config/keys.ts';
import { BlobFiles, diskError } from './blobs/files.ts';
import { openDirectory } from './disk.ts';
import { Roll, readLabel, syncFolder, UNLABELED, unlessMissing, writeLabel } from './disk-roll.ts';
import { callsTo } from './disks/calls.ts';
import { DiskSet } from './disks/disk-set.ts';
import { DISK_FOLDERS, hasVanished, LABEL_FILE } from './disks/label.ts';
import { fastPathsOff, type PathOff } from './fast-paths.ts';
import { SEGMENT_FILE } from './segments/segment.ts';

// A store may span several disks. Each has its own segments and blobs, and a record lies on the disk of its body, so the
// loss of a disk costs only its files.
//
// A disk that is away misses purges and writes. So each disk has a *label* with a random id, and the *roll* in the data
// directory lists the ids of those that have missed nothing, and of those that are away. When one of these is back, it
// catches up before it serves: on purges from the `PurgeArchive`, and on writes from `MissedWrites` (`disk-return.ts`).
// Any other disk is emptied, and so is one for which either record is incomplete.
// A store that has only ever used its data directory has neither file.

/** Interval at which the labels are looked for, ms. Open files keep working after an unmount, so no error need occur. */
const WATCH_MS = 1_000;
/** Pause after a disk could not be taken back, ms. */
const RETRY_MS = 60_000;
/** Budget of the data directory while no directory of `storage.disks` can be used, bytes. */
const MAKESHIFT_BYTES = 256 << 20;
const VANISHED = `the directory or its ${LABEL_FILE} has vanished, as by an unmount`;

export interface StoreDisks {
  /** The directories, also the absent ones, by the numbers of `set`. */
  readonly paths: readonly string[];
  readonly set: DiskSet;
  /** The reason for each directory that is not in use. */
  readonly failures: ReadonlyMap<string, string>;
  /** Those that are off on any disk. */
  readonly fastPathsOff: readonly PathOff[];
  /** Set if the store has a roll. */
  readonly roster?: DiskRoster;
}

type Deps = Pick<World, 'clock' | 'log'>;

interface Prepared extends DiskSpec {
  /** Empty for a disk that has been absent since the start. */
  readonly id: string;
}

/** A disk that is back in a running PoP. */
export interface ReturningDisk {
  readonly disk: number;
  readonly path: string;
  /** Checks the directory, and empties it unless it is away by the roll, and passes the test. */
  prepare(canCatchUp: () => Promise<boolean>): Promise<void>;
  /** Whether all writes that it has missed are still recorded. */
  isRemembered(): boolean;
  /** Records that it has caught up. Throws `STORE_*`. */
  admit(): void;
}

type TakeBack = (returning: ReturningDisk) => Promise<void>;

/** Prepares the directories of the store, and leaves out those that fail. Throws `STORE_*` if the data directory does. */
export async function openDisks(
  config: Pick<Config, 'dataDir' | 'storage'>,
  deps: Deps,
): Promise<StoreDisks> {
  const { dataDir, storage } = config;
  const { log } = deps;
  const failures = new Map<string, string>();
  const known = await Roll.read(dataDir);
  if (!known && storage.disks.length === 0)
    return {
      paths: [dataDir],
      set: new DiskSet([storage.budget], [callsTo(dataDir)]),
      failures,
      fastPathsOff: await probe([dataDir]),
    };
  const roll = known ?? Roll.create(dataDir);
  const working: Prepared[] = [];
  const add = async (disk: DiskSpec): Promise<void> => {
    const taken = working.map(({ id }) => id);
    working.push({ ...disk, id: await prepare(disk.path, disk.path === dataDir, roll, taken, log) });
  };
  for (const disk of disksOf(config))
    await add(disk).catch((error: Error) => noteFailure(failures, disk.path, error.message, log));
  if (working.length === 0)
    await add({ path: dataDir, budget: Math.min(storage.budget, MAKESHIFT_BYTES) }).catch(
      (error: unknown) => {
        throw diskError(error, dataDir);
      },
    );
  const paths = working.map(({ path }) => path);
  const ids = working.map(({ id }) => id);
  const { disks, away, mounts } = roll.entries;
  const omitted = paths.includes(dataDir) ? undefined : ((await readLabel(dataDir))?.disk ?? UNLABELED);
  const areMounted = await Promise.all(paths.map(isMountPoint));
  roll.update({
    disks: ids.filter((id) => !away.includes(id)),
    away: [...away, ...disks.filter((id) => !ids.includes(id))].filter((id) => id !== omitted),
    mounts: [...mounts.filter((path) => failures.has(path)), ...paths.filter((_, disk) => areMounted[disk])],
  });
  if (omitted && (await segmentsIn(dataDir)).length > 0)
    log.warn('storage.disks omits the data directory, so you can delete its folders responses and blobs', {
      dataDir,
    });
  const absent = disksOf(config).flatMap((disk) => (paths.includes(disk.path) ? [] : { ...disk, id: '' }));
  const all = [...working, ...absent].slice(0, DISKS_MAX);
  const roster = new DiskRoster(roll, all, failures, deps);
  return {
    paths: all.map(({ path }) => path),
    set: roster.set,
    failures,
    fastPathsOff: await probe(paths),
    roster,
  };
}

/** Keeps the roll while disks leave and return. */
export class DiskRoster implements AbsentDisks {
  readonly set: DiskSet;
  readonly #roll: Roll;
  readonly #disks: Prepared[];
  /** When each disk may be taken back, monotonic ms. One with errors must first vanish, as for a repair. */
  readonly #retryAt = new Map<number, number>();
  #returning: number | undefined;
  readonly #failures: Map<string, string>;
  readonly #deps: Deps;

  constructor(roll: Roll, disks: Prepared[], failures: Map<string, string>, deps: Deps) {
    this.#roll = roll;
    this.#disks = disks;
    this.#failures = failures;
    this.#deps = deps;
    this.set = new DiskSet(
      disks.map(({ budget }) => budget),
      disks.map(({ path }) => callsTo(path)),
      { now: () => deps.clock.monotonic(), giveUp: (disk, { message }) => this.#giveUp(disk, message) },
      disks.flatMap(({ id }, disk) => (id ? disk : [])),
    );
  }

  get isAnyAway(): boolean {
    return this.#roll.entries.away.length > 0;
  }

  /** The disks that are back at the start, until `admit`. */
  get returned(): readonly Prepared[] {
    return this.#disks.filter(({ id }) => this.#roll.entries.away.includes(id));
  }

  /** Empties the returned disks whose folder of responses fails a test. Call it before they are read. Throws `STORE_*`. */
  async emptyUnless(canCatchUp: (responses: Disk) => Promise<boolean>): Promise<void> {
    for (const { path } of this.returned)
      if (!(await canCatchUp(await openDirectory(join(path, 'responses')))))
        await empty(path, this.#deps.log)
          .then(() => mkdir(join(path, 'responses'), { mode: 0o700 }))
          .catch((error: unknown) => {
            throw diskError(error, path);
          });
  }

  /** Records that the returned disks have caught up. Throws `STORE_*`. */
  admit(): void {
    const ids = this.returned.filter(({ path }) => !this.#failures.has(path)).map(({ id }) => id);
    const { disks, away } = this.#roll.entries;
    this.#roll.update({
      disks: this.#disks.map(({ id }) => id).filter((id) => disks.includes(id) || ids.includes(id)),
      away: away.filter((id) => !ids.includes(id)),
    });
  }

  forgetAbsent(): void {
    this.#roll.update({ away: [] });
  }

  /** Gives up the disks that vanish, and takes back those that return. Returns a function that ends this. */
  watch(takeBack: TakeBack): () => void {
    let cancel: (() => void) | undefined;
    const later = (): void => {
      cancel = this.#deps.clock.after(
        untilTick(this.#deps.clock, WATCH_MS),
        () => void this.#look(takeBack).then(() => cancel && later()),
      );
    };
    later();
    return () => {
      cancel?.();
      cancel = undefined;
    };
  }

  async #look(takeBack: TakeBack): Promise<void> {
    for (const [disk, { path }] of this.#disks.entries()) {
      if (disk === this.#returning) continue;
      if (!this.set.working.includes(disk)) {
        const isBack = await callsTo(path)
          .run(() => this.#isBack(disk, path))
          .catch(() => false);
        if (isBack && this.#returning === undefined) void this.#takeBack(disk, takeBack);
        continue;
      }
      const isGone = await callsTo(path)
        .run(() => hasVanished(path))
        .catch(() => false);
      if (!this.set.working.includes(disk)) continue;
      // The last disk is only reported. It stays in the store, and so misses nothing.
      if (!isGone) this.#failures.delete(path);
      else if (this.set.working.length > 1 && this.#giveUp(disk, VANISHED)) this.set.remove(disk);
      else noteFailure(this.#failures, path, VANISHED, this.#deps.log);
    }
  }

  /** Only a label of this store counts. An empty directory may be the mount point without its disk. */
  async #isBack(disk: number, path: string): Promise<boolean> {
    if (await hasVanished(path)) this.#retryAt.delete(disk);
    if (this.#deps.clock.monotonic() < (this.#retryAt.get(disk) ?? 0)) return false;
    return (await readLabel(path).catch(() => undefined))?.store === this.#roll.entries.store;
  }

  /** Never rejects. */
  async #takeBack(disk: number, takeBack: TakeBack): Promise<void> {
    const [spec, roll, { clock, log }] = [this.#disks[disk], this.#roll, this.#deps];
    if (!spec) return;
    const { path } = spec;
    let id = '';
    this.#returning = disk;
    try {
      await takeBack({
        disk,
        path,
        prepare: async (canCatchUp) => {
          if (await hasVanished(path)) throw new Error(VANISHED);
          id = await prepare(path, false, roll, roll.entries.disks, log);
          if (!(await canCatchUp())) await empty(path, log);
          await mkdir(join(path, 'responses'), { recursive: true, mode: 0o700 });
          // The budget does not know the partial blobs.
          await new BlobFiles(join(path, 'blobs')).sweep(Number.POSITIVE_INFINITY, 0);
          this.#disks[disk] = { ...spec, id };
        },
        isRemembered: () => roll.entries.away.includes(id),
        admit: () => {
          if (!this.set.working.includes(disk)) return;
          const { disks, away } = roll.entries;
          roll.update({ disks: [...disks, id], away: away.filter((other) => other !== id) });
          this.#failures.delete(path);
          log.info('disks have returned', { paths: [path] });
        },
      });
    } catch (error) {
      if (codeOf(error) === 'CANCELLED') return;
      this.#retryAt.set(disk, Math.max(this.#retryAt.get(disk) ?? 0, clock.monotonic() + RETRY_MS));
      this.#failures.set(path, (error as Error).message);
    } finally {
      this.#returning = undefined;
    }
  }

  /** A disk with errors may have lost deletions, so only one that has vanished can catch up. */
  #giveUp(disk: number, reason: string): boolean {
    const failed = this.#disks[disk];
    if (!failed) return false;
    const { disks, away } = this.#roll.entries;
    const isOther = (id: string): boolean => id !== failed.id;
    try {
      this.#roll.update({
        disks: disks.filter(isOther),
        away: reason === VANISHED && disks.includes(failed.id) ? [...away, failed.id] : away.filter(isOther),
      });
    } catch {
      return false;
    }
    if (reason !== VANISHED) this.#retryAt.set(disk, Number.POSITIVE_INFINITY);
    noteFailure(this.#failures, failed.path, reason, this.#deps.log);
    return true;
  }
}

function noteFailure(failures: Map<string, string>, path: string, reason: string, log: World['log']): void {
  if (!failures.has(path))
    log.error('a disk is not used, and its responses will be fetched again', { path, reason });
  failures.set(path, reason);
}

/** A directory has a label, or is the data directory. */
async function probe(paths: readonly string[]): Promise<PathOff[]> {
  const files = paths.flatMap((path) => [join(path, LABEL_FILE), join(path, 'format.json')]);
  const found = (await Promise.all(files.map(fastPathsOff))).flat();
  return [...new Map(found.map((one) => [one.name, one])).values()];
}

const isMountPoint = async (path: string): Promise<boolean> =>
  (await stat(path)).dev !== (await stat(`${path}/..`)).dev;

/** Returns the id of a directory that is ready for use. Throws why it is not. */
async function prepare(
  path: string,
  isDataDir: boolean,
  { entries: { store, disks, away, mounts } }: Roll,
  taken: readonly string[],
  log: World['log'],
): Promise<string> {
  // The directory is never created: without its mount, it would fill the disk of the system.
  const names = await readdir(path);
  const label = await readLabel(path);
  const isForeign = label ? label.store !== store : DISK_FOLDERS.some((name) => names.includes(name));
  if (isForeign && !isDataDir)
    throw new Error(
      `it has the files of another store, whose purges this data directory does not know; to empty and adopt it, run \`rm -rf ${[...DISK_FOLDERS, LABEL_FILE].map((name) => quoted(join(path, name))).join(' ')}\``,
    );
  if (!label && !isDataDir && mounts.includes(path) && !(await isMountPoint(path)))
    throw new Error('its disk is not mounted; to use the disk below, list another directory');
  let id = label?.disk ?? (isDataDir ? UNLABELED : '');
  if (taken.includes(id))
    throw new Error(`${path} is the same as another directory of the list, or a copy of it`);
  if (!disks.includes(id) && !away.includes(id)) {
    await empty(path, log);
    id = randomUUID();
    writeLabel(path, { store, disk: id });
  }
  for (const name of DISK_FOLDERS) await mkdir(join(path, name), { recursive: true, mode: 0o700 });
  // What would stop the start later must fail here.
  await (await BlobFiles.open(join(path, 'blobs'))).sweep(0, Number.POSITIVE_INFINITY);
  const folder = await openDirectory(join(path, 'responses'));
  for (const name of await segmentsIn(path)) await (await folder.open(name)).close();
  return id;
}

const quoted = (path: string): string =>
  /^[\w./-]+$/.test(path) ? path : `'${path.replaceAll("'", "'\\''")}'`;

/** Deletes the records of a disk. Blobs without records are deleted in the background. */
async function empty(path: string, log: World['log']): Promise<void> {
  if ((await segmentsIn(path)).length > 0)
    log.warn('a disk is emptied, because it has missed purges or writes that are no longer known', { path });
  await rm(join(path, 'responses'), { recursive: true, force: true });
  syncFolder(path);
}

async function segmentsIn(path: string): Promise<string[]> {
  const names = await readdir(join(path, 'responses')).catch(unlessMissing);
  return names?.filter((name) => SEGMENT_FILE.test(name)) ?? [];
}
