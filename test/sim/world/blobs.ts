import { checkManifest, FINISHED } from '../../../node/storage/blobs/assembler.ts';
import type { DiskSpace } from '../../../node/storage/disks/space.ts';
import { BlobTable } from '../../../protocol/core/blob-table.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import type { ChunkRequest } from '../../../protocol/core/ports/blobs.ts';
import {
  type BlobAssembler,
  type Blobs,
  type BlobWriter,
  blobHashOf,
  CHUNK_BYTES,
  chunkHashOf,
  type Follower,
  type Manifest,
  PIECE_BYTES,
  type StoreOptions,
} from '../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Random } from '../../../protocol/core/ports/random.ts';
import type { DiskConditions } from './database.ts';
import { VirtualSpool } from './spool.ts';

/** Cached hashes of immutable arrays, because every read verifies its chunks. */
const HASHES = new WeakMap<Uint8Array, BlobHash>();

function sha256(bytes: Uint8Array): BlobHash {
  const known = HASHES.get(bytes);
  if (known) return known;
  const hash = chunkHashOf(bytes);
  HASHES.set(bytes, hash);
  return hash;
}

const chunksOf = (bytes: Uint8Array): Uint8Array[] => {
  if (bytes.length > 0 && bytes.length <= CHUNK_BYTES) return [bytes];
  const chunks: Uint8Array[] = [];
  for (let at = 0; at < bytes.length; at += CHUNK_BYTES) chunks.push(bytes.subarray(at, at + CHUNK_BYTES));
  return chunks;
};

/** Dependencies of the blob store during one run of a PoP. */
export interface BlobWorld {
  readonly clock: Pick<Clock, 'after'>;
  readonly random: Random;
  readonly conditions: () => DiskConditions;
  readonly space: DiskSpace;
  readonly memoryBytes: number;
  readonly maxObjectBytes: number;
  readonly lost: (hash: BlobHash) => void;
  /** Whether the disk refuses writes now. */
  readonly refuses?: () => boolean;
}

interface Content {
  readonly bytes: Uint8Array;
  readonly pieces: readonly Uint8Array[];
  /** SHA-256 of each chunk as it was written. */
  readonly chunks: readonly BlobHash[];
}

/** A blob whose transfer is in progress, or was interrupted by a crash. */
interface Partial {
  readonly held: Map<number, Uint8Array>;
  /** Readers that wait for a chunk, or for the end. */
  waiting: (() => void)[];
  /** The transfers that share it. It is open while there is one. */
  readonly writers: Set<symbol>;
}

function wake(partial: Partial): void {
  const { waiting } = partial;
  partial.waiting = [];
  for (const resolve of waiting) resolve();
}

/** Blobs on a simulated disk. Complete blobs and written chunks survive a crash. */
export class VirtualBlobs {
  readonly #contents = new Map<BlobHash, Content>();
  readonly #partials = new Map<BlobHash, Partial>();
  #life = 0;

  /** A mutation sets this to false, so that reads skip verification. */
  verifies = true;

  open(world: BlobWorld): OpenBlobs {
    const life = ++this.#life;
    return new OpenBlobs(
      world,
      this.#contents,
      this.#partials,
      () => life === this.#life,
      () => this.verifies,
    );
  }

  crash(): void {
    this.#life += 1;
    for (const partial of this.#partials.values()) partial.writers.clear();
  }

  /** Returns all blobs, and the chunks of unfinished ones. */
  *dump(): Iterable<Uint8Array> {
    for (const { bytes } of this.#contents.values()) yield bytes;
    for (const { held } of this.#partials.values()) yield* held.values();
  }

  /** Flips a bit of a random blob. Returns false if there is none. */
  damage(random: Random): boolean {
    const contents = [...this.#contents];
    const [hash, content] = contents[Math.floor(random.float() * contents.length)] ?? [];
    if (!hash || !content || content.bytes.length === 0) return false;
    const bytes = content.bytes.slice();
    bytes[Math.floor(random.float() * bytes.length)]! ^= 1;
    this.#contents.set(hash, { ...content, bytes, pieces: chunksOf(bytes) });
    return true;
  }
}

export class OpenBlobs implements Blobs {
  readonly table = new BlobTable(0);
  /** Number of blobs that are being written, or that a reader still holds since then. */
  openFiles = 0;
  readonly #world: BlobWorld;
  readonly #contents: Map<BlobHash, Content>;
  readonly #partials: Map<BlobHash, Partial>;
  readonly #lives: () => boolean;
  readonly #verifies: () => boolean;
  /** The memory tier, which disk corruption does not affect. */
  readonly #memory = new Map<BlobHash, Uint8Array>();

  constructor(
    world: BlobWorld,
    contents: Map<BlobHash, Content>,
    partials: Map<BlobHash, Partial>,
    lives: () => boolean,
    verifies: () => boolean,
  ) {
    this.#world = world;
    this.#contents = contents;
    this.#partials = partials;
    this.#lives = lives;
    this.#verifies = verifies;
    world.space.join({ bytes: () => this.#storedBytes(), free: async () => 0 });
  }

  has(hash: BlobHash): boolean {
    return this.table.get(hash) !== undefined;
  }

  size(hash: BlobHash): number | undefined {
    return this.table.get(hash)?.size;
  }

  peek(hash: BlobHash): Uint8Array | undefined {
    return this.#memory.get(hash);
  }

  pieces(hash: BlobHash, start?: number, end?: number): AsyncIterable<Uint8Array> {
    return this.read(hash, start, end);
  }

  async *read(hash: BlobHash, start = 0, end = Number.POSITIVE_INFINITY): AsyncIterable<Uint8Array> {
    let at = start;
    const partial = this.#partials.get(hash);
    while (!this.has(hash) && partial?.writers.size && at < end) {
      const index = Math.floor(at / CHUNK_BYTES);
      const chunk = partial.held.get(index);
      if (chunk) {
        yield* piecesOf(chunk, index * CHUNK_BYTES, at, end);
        at = index * CHUNK_BYTES + chunk.length;
        if (chunk.length < CHUNK_BYTES) return;
      } else await new Promise<void>((resolve) => partial.waiting.push(resolve));
    }
    if (at >= end) return;
    const content = this.#contentOf(hash);
    for (const [index, chunk] of content.pieces.entries()) {
      const base = index * CHUNK_BYTES;
      if (base >= end || base + chunk.length <= at) continue;
      if (this.#verifies() && sha256(chunk) !== content.chunks[index]) {
        this.#remove(hash);
        this.#world.lost(hash);
        throw new PresageError('CONTENT_MISMATCH', hash);
      }
      yield* piecesOf(chunk, base, at, end);
    }
    if (start === 0 && end >= content.bytes.length && this.has(hash)) this.#remember(hash);
  }

  /** The bytes of a chunk as they are on the disk. */
  chunk(hash: BlobHash, index: number): Uint8Array {
    const chunk = this.#contents.get(hash)?.pieces[index] ?? this.#partials.get(hash)?.held.get(index);
    if (!chunk) throw new PresageError('CONTENT_MISSING', hash);
    return chunk;
  }

  /** Verifies and writes a chunk of a blob that `resume` has opened. */
  async write({ content, index, hash }: ChunkRequest, bytes: Uint8Array): Promise<void> {
    const own = new Uint8Array(bytes);
    if (sha256(own) !== hash) throw new PresageError('CONTENT_MISMATCH', content);
    await this.#disk(own.length);
    this.#partials.get(content)?.held.set(index, own);
  }

  async chunkHashes(hash: BlobHash): Promise<readonly BlobHash[]> {
    const content = this.#contentOf(hash);
    return content.chunks;
  }

  async put(bytes: Uint8Array): Promise<BlobHash> {
    const own = new Uint8Array(bytes);
    return (await this.#store(own)).hash;
  }

  create(options: StoreOptions = { encrypted: false }, follower?: Follower): BlobWriter {
    const { size, encrypted } = options;
    const { space } = this.#world;
    const disk = {
      space,
      arriving: space.begin(options),
      maxObjectBytes: this.#world.maxObjectBytes,
      opened: (change: number) => {
        this.openFiles += change;
      },
      write: () => this.#write(),
      store: (bytes: Uint8Array) => this.#store(bytes),
    };
    return new VirtualSpool(disk, size, encrypted ? undefined : follower);
  }

  async resume(manifest: Manifest): Promise<BlobAssembler> {
    checkManifest(manifest, this.#world.maxObjectBytes);
    const { hash, chunks } = manifest;
    if (this.has(hash)) return FINISHED;
    const partial: Partial = this.#partials.get(hash) ?? { held: new Map(), waiting: [], writers: new Set() };
    this.#partials.set(hash, partial);
    const { held, writers } = partial;
    const writer = Symbol();
    writers.add(writer);
    return {
      request: (index) => ({
        content: hash,
        size: manifest.size,
        index,
        hash: chunks[index]!,
        encrypted: false,
        disk: 0,
        assembler: 0,
      }),
      missing: () => chunks.flatMap((_, index) => (held.has(index) ? [] : [index])),
      written: () => wake(partial),
      finish: async () => {
        if (this.has(hash)) return;
        if (held.size < chunks.length) throw new PresageError('CONTENT_MISSING', hash);
        const bytes = new Uint8Array(Buffer.concat(chunks.map((_, index) => held.get(index)!)));
        // Readers wait for the write, as they do with a real store.
        held.clear();
        await this.#store(bytes).finally(() => {
          this.#partials.delete(hash);
          writers.clear();
          wake(partial);
        });
      },
      async abort() {
        writers.delete(writer);
        wake(partial);
      },
    };
  }

  async encrypt(hash: BlobHash): Promise<void> {
    if (!this.has(hash)) throw new PresageError('CONTENT_MISSING', hash);
  }

  async delete(hash: BlobHash): Promise<void> {
    this.#remove(hash);
  }

  usage(): { contents: number; diskBytes: number; memoryBytes: number } {
    const diskBytes = this.#world.space.reserved + this.#storedBytes();
    return { contents: this.#contents.size, diskBytes, memoryBytes: this.memoryBytes };
  }

  get memoryBytes(): number {
    let sum = 0;
    for (const bytes of this.#memory.values()) sum += bytes.length;
    return sum;
  }

  #storedBytes(): number {
    let sum = 0;
    for (const { bytes } of this.#contents.values()) sum += bytes.length;
    for (const { held } of this.#partials.values()) for (const chunk of held.values()) sum += chunk.length;
    return sum;
  }

  async *strays(): AsyncIterable<readonly BlobHash[]> {
    const strays = [...this.#contents].filter(([hash]) => !this.has(hash));
    for (const [hash, { bytes }] of strays)
      this.table.set(hash, { size: bytes.length, disk: 0, encrypted: false });
    yield strays.map(([hash]) => hash);
  }

  /** After a crash, a record may outlast its blob. */
  #contentOf(hash: BlobHash): Content {
    const content = this.#contents.get(hash);
    if (content) return content;
    this.#remove(hash);
    this.#world.lost(hash);
    throw new PresageError('CONTENT_MISSING', hash);
  }

  async close(): Promise<void> {
    // Nothing is open.
  }

  #remember(hash: BlobHash): void {
    const { bytes, pieces, chunks } = this.#contents.get(hash) ?? {};
    if (
      bytes &&
      pieces?.every((piece, index) => sha256(piece) === chunks?.[index]) &&
      this.memoryBytes + bytes.length <= this.#world.memoryBytes
    )
      this.#memory.set(hash, bytes);
  }

  #remove(hash: BlobHash): void {
    this.table.forget(this.table.rowOf(hash));
    this.#contents.delete(hash);
    this.#memory.delete(hash);
  }

  async #store(bytes: Uint8Array): Promise<Manifest> {
    if (bytes.length > this.#world.maxObjectBytes) throw new PresageError('CONTENT_TOO_LARGE');
    const pieces = chunksOf(bytes);
    const chunks = pieces.map(sha256);
    const manifest = { hash: blobHashOf(bytes.length, chunks), size: bytes.length, chunks };
    if (this.has(manifest.hash) && this.#contents.has(manifest.hash)) return manifest;
    await this.#disk(bytes.length);
    this.#contents.set(manifest.hash, { bytes, pieces, chunks });
    this.table.set(manifest.hash, { size: bytes.length, disk: 0, encrypted: false });
    return manifest;
  }

  /** Reserves space for `bytes`, evicting if necessary, and waits for the duration of a write. */
  async #disk(bytes: number): Promise<void> {
    const { space, refuses } = this.#world;
    if (refuses?.()) throw new PresageError('STORE_FULL');
    await space.reserve(bytes);
    await this.#write();
    space.release(bytes);
  }

  #write(): Promise<void> {
    const { clock, random, conditions } = this.#world;
    const { minMs, maxMs } = conditions();
    return new Promise((resolve) => {
      clock.after(minMs + random.float() * (maxMs - minMs), () => this.#lives() && resolve());
    });
  }
}

function* piecesOf(chunk: Uint8Array, base: number, start: number, end: number): Generator<Uint8Array> {
  const last = Math.min(chunk.length, end - base);
  for (let at = Math.max(0, start - base); at < last; at += PIECE_BYTES)
    yield chunk.subarray(at, Math.min(at + PIECE_BYTES, last));
}
