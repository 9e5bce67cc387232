import {
  type FileHandle,
  mkdir,
  open,
  opendir,
  readdir,
  rename,
  rm,
  rmdir,
  stat,
  unlink,
} from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { PresageError } from '../../../protocol/core/errors.ts';
import { type BlobHash, isBlobHash } from '../../../protocol/core/ids.ts';
import { addCount } from '../../../protocol/core/maps.ts';
import { totalLength } from '../../../protocol/core/total-length.ts';
import { callsTo, type DiskCalls, isHang } from '../disks/calls.ts';
import { DISK_FOLDERS, hasVanished } from '../disks/label.ts';
import { isOutOfSpace } from '../disks/space.ts';
import {
  type BlobFrame,
  type BlobName,
  chunkCount,
  decodeFrame,
  HEADER_BYTES,
  tablePosition,
} from './format.ts';

/** Maximum number of damaged files kept for inspection. */
const QUARANTINE_MAX = 16;
/** Number of names that a listing reads at a time. */
const LISTED_AT_ONCE = 1_024;
const SHARD = /^[0-9a-f]{2}$/;

/** Converts a file system error to `STORE_FULL` if space ran out, or else to `STORE_IO`. */
export function diskError(error: unknown, what: string): PresageError {
  if (error instanceof PresageError) return error;
  const code = (error as NodeJS.ErrnoException).code;
  return new PresageError(
    isOutOfSpace(code) ? 'STORE_FULL' : 'STORE_IO',
    `${what}: ${String(error)}`,
    { code },
    error,
  );
}

export const isMissing = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === 'ENOENT';

/**
 * Runs `create`, which makes the file `path`, and first restores its folders if that needs them. An operator may delete
 * any folder of the store while the PoP runs, as is usual with the cache of nginx.
 */
export async function withFolder<T>(path: string, create: () => Promise<T>): Promise<T> {
  try {
    return await create();
  } catch (error) {
    if (!isMissing(error)) throw error;
    await restoreFolder(dirname(path));
    return create();
  }
}

/** Creates nothing in the place of a disk that has vanished, because that would fill the disk of the system. */
async function restoreFolder(folder: string): Promise<void> {
  if (await stat(folder).catch(() => undefined)) return;
  const parent = dirname(folder);
  if (!DISK_FOLDERS.includes(basename(folder))) await restoreFolder(parent);
  else if (await hasVanished(parent))
    throw new PresageError('STORE_IO', `${parent} has vanished`, { code: 'ENOENT' });
  await mkdir(folder, { recursive: true, mode: 0o700 });
}

function noneIfMissing(error: unknown): never[] {
  if (isMissing(error)) return [];
  throw error;
}

/** Lists a folder. One that does not exist is empty. */
const namesIn = (folder: string): Promise<string[]> => readdir(folder).catch(noneIfMissing);

/**
 * The directory of the blobs on one disk.
 * - `<first two digits>/<hash>.<size in base 36>`: complete blobs, with the suffix `.sealed` if encrypted
 * - `temp/`: blobs that are being streamed in
 * - `partial/`: blobs that are being assembled from chunks
 * - `quarantine/`: damaged blobs
 */
export class BlobFiles {
  readonly calls: DiskCalls;
  readonly #root: string;
  /** Number of commits in progress for each shard. It may be empty, and must stay. */
  readonly #awaited = new Map<string, number>();
  #pruning: Promise<boolean> | undefined;

  constructor(root: string) {
    this.#root = root;
    this.calls = callsTo(dirname(root));
  }

  static async open(root: string): Promise<BlobFiles> {
    const files = new BlobFiles(root);
    for (const area of ['temp', 'partial', 'quarantine']) await mkdir(join(root, area), { recursive: true });
    return files;
  }

  path(name: BlobName): string {
    return `${this.#root}/${name.hash.slice(0, 2)}/${fileName(name)}`;
  }
  temp(name: string): string {
    return join(this.#root, 'temp', name);
  }
  partial(name: BlobName): string {
    return join(this.#root, 'partial', fileName(name));
  }

  /** Lists the complete blobs in batches. Ignores files with other names. */
  async *list(): AsyncGenerator<readonly BlobName[]> {
    const batch: BlobName[] = [];
    for (const shard of await this.#shards())
      for await (const { name } of await opendir(join(this.#root, shard), {
        bufferSize: LISTED_AT_ONCE,
      }).catch(noneIfMissing)) {
        const blob = parseName(name);
        if (blob?.hash.startsWith(shard) && batch.push(blob) === LISTED_AT_ONCE) yield batch.splice(0);
      }
    yield batch;
  }

  /** Throws if the disk hangs. */
  exists(name: BlobName): Promise<boolean> {
    return this.calls.run(() =>
      stat(this.path(name)).then(
        () => true,
        () => false,
      ),
    );
  }

  /** Empties `temp/` and deletes partial blobs older than `maxAgeMs`. Returns the disk usage of the remaining ones. */
  async sweep(now: number, maxAgeMs: number): Promise<Map<BlobHash, number>> {
    const kept = new Map<BlobHash, number>();
    for (const entry of await this.#entries('temp')) await rm(this.temp(entry), { force: true });
    for (const entry of await this.#entries('partial')) {
      const path = join(this.#root, 'partial', entry);
      const parsed = parseName(entry);
      const info = await stat(path).catch(() => undefined);
      if (!info) continue;
      if (!parsed || now - info.mtimeMs > maxAgeMs) await rm(path, { force: true });
      else kept.set(parsed.hash, (kept.get(parsed.hash) ?? 0) + info.blocks * 512);
    }
    return kept;
  }

  /** Reads and verifies the header and chunk table. Throws `CONTENT_MISMATCH`. */
  async frame(file: FileHandle, { hash, size, encrypted }: BlobName): Promise<BlobFrame> {
    const header = await readExactly(file, 0, HEADER_BYTES);
    const table = await readExactly(file, tablePosition({ size, encrypted }), 32 * chunkCount(size));
    return frameOf(header, table, { hash, size, encrypted });
  }

  /** Renames a complete file to its final path. A file that a power failure tears fails its hashes when it is read. */
  async commit(from: string, name: BlobName): Promise<void> {
    const path = this.path(name);
    const shard = basename(dirname(path));
    addCount(this.#awaited, shard, 1);
    await this.calls
      .run(() => withFolder(path, () => rename(from, path)))
      .finally(() => addCount(this.#awaited, shard, -1));
  }

  /** Returns whether there were any. Evictions leave up to 256 behind, which may be the last inodes of the disk. */
  removeEmptyShards(): Promise<boolean> {
    const prune = async () => {
      let isAny = false;
      for (const shard of await this.#shards())
        if (!this.#awaited.has(shard))
          isAny = await rmdir(join(this.#root, shard)).then(
            () => true,
            () => isAny,
          );
      return isAny;
    };
    this.#pruning ??= this.calls
      .run(prune)
      .catch(() => false)
      .finally(() => {
        this.#pruning = undefined;
      });
    return this.#pruning;
  }

  /** Makes the name of a committed file durable. */
  async sync(name: BlobName): Promise<void> {
    for (const path of [this.#root, dirname(this.path(name))]) await syncDirectory(path);
  }

  /** Returns whether the file was there. */
  async remove(name: BlobName): Promise<boolean> {
    const work = () => unlink(this.path(name));
    try {
      await this.calls.run(work);
      return true;
    } catch (error) {
      if (isMissing(error)) return false;
      if (isHang(error)) void this.calls.cleanUp(work);
      throw diskError(error, 'removing a blob');
    }
  }

  /** Deletes all partial files of a blob except `kept`. */
  async removePartial(hash: BlobHash, kept?: BlobName): Promise<void> {
    const keep = kept && fileName(kept);
    await this.calls.cleanUp(async () => {
      for (const entry of await this.#entries('partial'))
        if (entry.startsWith(hash) && entry !== keep)
          await rm(join(this.#root, 'partial', entry), { force: true });
    });
  }

  /** Moves a damaged file to `quarantine/`, which keeps at most `QUARANTINE_MAX` files. */
  async quarantine(name: BlobName): Promise<void> {
    const area = join(this.#root, 'quarantine');
    const path = join(area, name.hash);
    await withFolder(path, () => rename(this.path(name), path)).catch(() => undefined);
    const names = await readdir(area).catch(() => []);
    for (const name of names.slice(0, Math.max(0, names.length - QUARANTINE_MAX)))
      await rm(join(area, name), { force: true });
  }

  async #shards(): Promise<string[]> {
    return (await namesIn(this.#root)).filter((name) => SHARD.test(name));
  }

  #entries(area: string): Promise<string[]> {
    return namesIn(join(this.#root, area));
  }
}

/** Throws `CONTENT_MISMATCH`. */
export function frameOf(header: Buffer, table: Buffer, { hash, size, encrypted }: BlobName): BlobFrame {
  const frame = decodeFrame(header, table, hash);
  if (frame.size === size && (frame.salt !== undefined) === encrypted) return frame;
  throw new PresageError('CONTENT_MISMATCH', `blob ${hash}: size or encoding differs from the file name`, {
    hash,
  });
}

/** Reads exactly `length` bytes. Throws `CONTENT_MISMATCH` if the file is too short. */
export async function readExactly(file: FileHandle, position: number, length: number): Promise<Buffer> {
  const buffer = Buffer.allocUnsafeSlow(length);
  await readInto(file, position, buffer);
  return buffer;
}

/** Fills `buffer`. Throws `CONTENT_MISMATCH` if the file is too short. */
export async function readInto(file: FileHandle, position: number, buffer: Buffer): Promise<void> {
  let filled = 0;
  while (filled < buffer.length) {
    const { bytesRead } = await file.read(buffer, filled, buffer.length - filled, position + filled);
    if (bytesRead === 0) throw new PresageError('CONTENT_MISMATCH', 'a blob file is truncated');
    filled += bytesRead;
  }
}

/** Writes all `pieces`. On a nearly full disk, a write can be partial and only the next one reports the error. */
export async function writeExactly(
  file: FileHandle,
  position: number,
  ...pieces: Uint8Array[]
): Promise<void> {
  for (let [written, length] = [0, totalLength(pieces)]; written < length;) {
    const rest = written === 0 ? pieces : [Buffer.concat(pieces).subarray(written)];
    written += (await file.writev(rest, position + written)).bytesWritten;
  }
}

/** Makes new and removed names durable. */
export async function syncDirectory(path: string): Promise<void> {
  const directory = await open(path);
  await directory.sync().finally(() => directory.close());
}

const ENCRYPTED_SUFFIX = '.sealed';

const fileName = ({ hash, size, encrypted }: BlobName): string =>
  `${hash}.${size.toString(36)}${encrypted ? ENCRYPTED_SUFFIX : ''}`;

function parseName(name: string): BlobName | undefined {
  const encrypted = name.endsWith(ENCRYPTED_SUFFIX);
  const [hash = '', digits = '', more] = (encrypted ? name.slice(0, -ENCRYPTED_SUFFIX.length) : name).split(
    '.',
  );
  if (more !== undefined || !isBlobHash(hash) || !/^[0-9a-z]{1,11}$/.test(digits)) return undefined;
  const size = Number.parseInt(digits, 36);
  return Number.isSafeInteger(size) ? { hash, size, encrypted } : undefined;
}
