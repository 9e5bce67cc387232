import { fstatSync } from 'node:fs';
import { type FileHandle, mkdir, open, readdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { Disk, DiskFile } from '../../protocol/core/ports/disk.ts';
import { totalLength } from '../../protocol/core/total-length.ts';
import { readIfCached } from '../platform/page-cache.ts';
import { diskError, syncDirectory, withFolder, writeExactly } from './blobs/files.ts';

/** Opens a directory, creating it if necessary. */
export async function openDirectory(path: string): Promise<Disk> {
  await inDirectory(path, () => mkdir(path, { recursive: true }));
  return new Directory(path);
}

/** Returns a directory without touching it, because its disk may be absent. */
export const directoryAt = (path: string): Disk => new Directory(path);

class Directory implements Disk {
  readonly #path: string;

  constructor(path: string) {
    this.#path = path;
  }

  files(): Promise<ReadonlyMap<string, number>> {
    return inDirectory(this.#path, async () => {
      const names = await readdir(this.#path);
      const lengths = await Promise.all(names.map((name) => stat(join(this.#path, name))));
      return new Map(names.map((name, i) => [name, lengths[i]?.size ?? 0]));
    });
  }

  open(name: string): Promise<DiskFile> {
    const path = join(this.#path, name);
    return inDirectory(path, async () => {
      const existing = await open(path, 'r+').catch((error: NodeJS.ErrnoException) => {
        if (error.code === 'ENOENT') return undefined;
        // A disk that cannot be written can still be read.
        return open(path, 'r');
      });
      return new File(path, existing ?? (await this.#create(path)));
    });
  }

  remove(name: string): Promise<void> {
    return inDirectory(this.#path, async () => {
      const path = join(this.#path, name);
      await rm(path, { force: true });
      await withFolder(path, () => syncDirectory(this.#path));
    });
  }

  async #create(path: string): Promise<FileHandle> {
    const file = await withFolder(path, () => open(path, 'w+'));
    await using failing = new AsyncDisposableStack();
    failing.use(file);
    await syncDirectory(this.#path);
    failing.move();
    return file;
  }
}

/** Node ends the process if it collects an open handle. The files of a disk that hangs are given up without being closed. */
const abandoned = new FinalizationRegistry<FileHandle>((file) => void file.close().catch(() => undefined));

class File implements DiskFile {
  readonly #path: string;
  readonly #file: FileHandle;

  constructor(path: string, file: FileHandle) {
    this.#path = path;
    this.#file = file;
    abandoned.register(this, file);
  }

  isDeleted(): boolean {
    try {
      return fstatSync(this.#file.fd).nlink === 0;
    } catch {
      // The next write reports the failure of the disk.
      return false;
    }
  }

  readNow(bytes: Uint8Array, position: number): boolean {
    return readIfCached(this.#file.fd, bytes, position);
  }

  read(bytes: Uint8Array, position: number): Promise<number> {
    if (this.readNow(bytes, position)) return Promise.resolve(bytes.length);
    return inDirectory(this.#path, async () => {
      const { bytesRead } = await this.#file.read(bytes, 0, bytes.length, position);
      return bytesRead;
    });
  }

  write(bytes: Uint8Array | readonly Uint8Array[], position: number): Promise<void> {
    const pieces = bytes instanceof Uint8Array ? [bytes] : bytes;
    return inDirectory(this.#path, async () => {
      const { bytesWritten: done } = await this.#file.writev(pieces, position);
      // On a nearly full disk, only the next write reports the error.
      if (done < totalLength(pieces))
        await writeExactly(this.#file, position + done, Buffer.concat(pieces).subarray(done));
    });
  }

  sync(): Promise<void> {
    return inDirectory(this.#path, () => this.#file.datasync());
  }

  close(): Promise<void> {
    return inDirectory(this.#path, () => this.#file.close());
  }
}

async function inDirectory<T>(path: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    throw diskError(error, path);
  }
}
