import { randomUUID } from 'node:crypto';
import { closeSync, fsyncSync, openSync, renameSync, writeFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { PresageError } from '../../protocol/core/errors.ts';
import { diskError } from './blobs/files.ts';
import { LABEL_FILE } from './disks/label.ts';

const names = v.optional(v.array(v.string()), []);
const ROLL = {
  name: 'disks.json',
  schema: v.object({
    store: v.string(),
    /** Ids of the disks that have missed nothing. */
    disks: v.array(v.string()),
    /** Ids of absent disks that can catch up. */
    away: names,
    /** Directories that were mount points. */
    mounts: names,
  }),
};
const LABEL = { name: LABEL_FILE, schema: v.object({ store: v.string(), disk: v.string() }) };
/** The id of a data directory without a label. */
export const UNLABELED = 'dataDir';

type Entries = v.InferOutput<typeof ROLL.schema>;
type Label = v.InferOutput<typeof LABEL.schema>;

export const readLabel = (disk: string): Promise<Label | undefined> => readJson(disk, LABEL);
export const writeLabel = (disk: string, label: Label): void => writeJson(join(disk, LABEL.name), label);

/** The file in the data directory that says which disks belong to it. All methods throw `STORE_*`. */
export class Roll {
  readonly #path: string;
  #entries: Entries;

  private constructor(dataDir: string, entries: Entries) {
    this.#path = join(dataDir, ROLL.name);
    this.#entries = entries;
  }

  static async read(dataDir: string): Promise<Roll | undefined> {
    const entries = await readJson(dataDir, ROLL);
    return entries && new Roll(dataDir, entries);
  }

  static create(dataDir: string): Roll {
    const roll = new Roll(dataDir, { store: randomUUID(), disks: [], away: [], mounts: [] });
    roll.update({ disks: [UNLABELED] });
    return roll;
  }

  get entries(): Readonly<Entries> {
    return this.#entries;
  }

  /** Writes only if something changes, because a PoP must also start on a full disk. */
  update(change: Partial<Entries>): void {
    const entries = { ...this.#entries, ...change };
    if (!isDeepStrictEqual(entries, this.#entries)) writeJson(this.#path, entries);
    this.#entries = entries;
  }
}

export function unlessMissing(error: NodeJS.ErrnoException): undefined {
  if (error.code !== 'ENOENT') throw error;
}

async function readJson<T>(
  folder: string,
  { name, schema }: { readonly name: string; readonly schema: v.GenericSchema<unknown, T> },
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

export function syncFolder(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}
