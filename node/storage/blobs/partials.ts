import { stat } from 'node:fs/promises';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import type { BlobAssembler, Manifest } from '../../../protocol/core/ports/blobs.ts';
import type { Extent } from '../../../protocol/core/ports/extents.ts';
import type { DiskSpace } from '../disks/space.ts';
import { type AssemblerHost, ChunkAssembler } from './assembler.ts';
import type { BlobFiles } from './files.ts';
import { fileBytes } from './format.ts';

/** A blob that is being assembled, and the number of callers that share it. */
interface Running {
  readonly hash: BlobHash;
  readonly opening: Promise<ChunkAssembler>;
  users: number;
}

/** Manages partial blobs: those being assembled from chunks, and aborted ones that can be resumed. */
export class BlobPartials {
  readonly #files: BlobFiles;
  readonly #space: DiskSpace;
  readonly #running = new Map<BlobHash, Running>();
  /** Partial blobs that are being closed, measured or deleted. They cannot be opened until then. */
  readonly #closing = new Map<BlobHash, Promise<void>>();
  /** Bytes on disk of partial blobs that no assembler has open. */
  readonly #idle: Map<BlobHash, number>;

  constructor(files: BlobFiles, space: DiskSpace, found: Map<BlobHash, number>) {
    this.#files = files;
    this.#space = space;
    this.#idle = found;
    for (const bytes of found.values()) space.add(bytes);
  }

  /** Starts or resumes a blob. Concurrent callers share one assembler, which is aborted when all have aborted. */
  async open(manifest: Manifest, host: Omit<AssemblerHost, 'path' | 'closed'>): Promise<BlobAssembler> {
    const { hash } = manifest;
    while (this.#closing.has(hash)) await this.#closing.get(hash);
    let running = this.#running.get(hash);
    if (!running) {
      running = { hash, opening: this.#begin(manifest, host), users: 0 };
      this.#running.set(hash, running);
      running.opening.catch(() => this.#running.delete(hash));
    }
    return this.#share(running);
  }

  /** See `ChunkAssembler.chunk`. Returns undefined if the blob is not being assembled. */
  async chunk(hash: BlobHash, index: number, allowsExtent: boolean): Promise<Buffer | Extent | undefined> {
    const assembler = await this.#running.get(hash)?.opening.catch(() => undefined);
    return assembler?.chunk(index, allowsExtent);
  }

  #begin(manifest: Manifest, host: Omit<AssemblerHost, 'path' | 'closed'>): Promise<ChunkAssembler> {
    const { hash, size } = manifest;
    const name = { hash, size, encrypted: host.cipherOf !== undefined };
    const path = this.#files.partial(name);
    const counted = this.#idle.get(hash) ?? 0;
    this.#idle.delete(hash);
    const closed = async (leavesFile: boolean) => {
      this.#running.delete(hash);
      if (leavesFile) await this.#blockOpening(hash, this.#measure(hash, path, fileBytes(name)));
    };
    // If the site has become private, a plaintext file from an earlier attempt must not remain on disk.
    const cleared = counted > 0 ? this.#files.removePartial(hash, name) : Promise.resolve();
    return cleared.then(() => ChunkAssembler.open({ ...host, path, closed }, manifest, counted));
  }

  /** Returns one caller's handle to a shared assembler. */
  async #share(running: Running): Promise<BlobAssembler> {
    running.users += 1;
    const assembler = await running.opening;
    let over = false;
    return {
      missing: () => assembler.missing(),
      awaited: () => assembler.awaited(),
      request: (index) => assembler.request(index),
      written: (index) => assembler.written(index),
      finish: () => assembler.finish(),
      abort: async () => {
        if (over) return;
        over = true;
        running.users -= 1;
        if (running.users === 0) await this.#blockOpening(running.hash, assembler.abort());
      },
    };
  }

  /** Makes new calls of `open` for a blob wait until `work` has ended. Returns `work`. */
  #blockOpening(hash: BlobHash, work: Promise<void>): Promise<void> {
    const unblock = () => {
      if (this.#closing.get(hash) === ended) this.#closing.delete(hash);
    };
    const ended = work.then(unblock, unblock);
    this.#closing.set(hash, ended);
    return work;
  }

  /** Deletes idle partial blobs until `bytes` are free or none is left, and returns their size. */
  async free(bytes: number): Promise<number> {
    await Promise.all(this.#closing.values());
    let freed = 0;
    // Do not iterate over a copy: other callers may resume or delete partial blobs during the loop.
    for (const [hash, size] of this.#idle) {
      if (freed >= bytes) break;
      this.#idle.delete(hash);
      const deleted = this.#files.removePartial(hash).then(() => this.#space.release(size));
      await this.#blockOpening(hash, deleted);
      freed += size;
    }
    return freed;
  }

  async close(): Promise<void> {
    for (const { opening } of [...this.#running.values()])
      await opening.then((it) => it.abort()).catch(() => undefined);
  }

  /** Shrinks the reservation of an aborted blob to its actual disk usage. */
  async #measure(hash: BlobHash, path: string, reserved: number): Promise<void> {
    const left = await this.#files.calls.run(() => stat(path)).catch(() => undefined);
    const bytes = (left?.blocks ?? 0) * 512;
    this.#space.release(reserved - bytes);
    if (left) this.#idle.set(hash, bytes);
  }
}
