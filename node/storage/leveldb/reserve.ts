import { constants, type FileHandle, open } from 'node:fs/promises';
import { crc32 } from 'node:zlib';
import { pack, unpack } from 'msgpackr';
import { writeExactly } from '../blobs/files.ts';

/** Enough for about 10,000 purges. */
const RESERVE_BYTES = 4 << 20;
/** The file starts with a number that seeds all checksums, so that raising it voids all batches. */
const ROUND_BYTES = 4;
/** `length (4) | CRC-32 (4)`, before each batch. */
const HEAD_BYTES = 8;

export type RawWrite = { type: 'put'; key: string; value: Uint8Array } | { type: 'del'; key: string };
type Row = readonly [key: string, value: Uint8Array | null];

/**
 * A file that takes its space while the disk has room, and takes the writes that must not fail once the disk is full.
 * Overwriting it needs no new space, except on file systems that copy on write.
 */
export class Reserve {
  /** The writes since the last `drain`. A deleted key has the value null. */
  readonly rows = new Map<string, Uint8Array | null>();
  /** Whether the last write has failed, or the file has no space yet. */
  isExhausted = true;
  readonly #file: FileHandle | undefined;
  #size = 0;
  #round = 0;
  #end = ROUND_BYTES;
  #last: Promise<unknown> = Promise.resolve();

  private constructor(file: FileHandle | undefined) {
    this.#file = file;
  }

  /** Reads the batches of an earlier run. If the file cannot be created, the reserve refuses all writes. */
  static async open(path: string): Promise<Reserve> {
    const file = await open(path, constants.O_RDWR | constants.O_CREAT, 0o600).catch(() => undefined);
    const reserve = new Reserve(file);
    if (file) await reserve.#load(file);
    await reserve.grow();
    return reserve;
  }

  async #load(file: FileHandle): Promise<void> {
    const read = async (at: number, length: number) =>
      (await file.read(Buffer.alloc(length), 0, length, at)).buffer;
    this.#size = (await file.stat()).size;
    this.#round = (await read(0, ROUND_BYTES)).readUInt32BE();
    for (;;) {
      const head = await read(this.#end, HEAD_BYTES);
      const length = head.readUInt32BE();
      if (length === 0 || this.#end + HEAD_BYTES + length > this.#size) return;
      const batch = await read(this.#end + HEAD_BYTES, length);
      if (crc32(batch, this.#round) !== head.readUInt32BE(4)) return;
      this.#apply(batch);
    }
  }

  /** Takes the missing space, if the disk has it. */
  grow(): Promise<void> {
    return this.#inTurn(async () => {
      const file = this.#file;
      if (file && this.#size < RESERVE_BYTES) {
        await writeExactly(file, this.#size, Buffer.alloc(RESERVE_BYTES - this.#size)).catch(() => undefined);
        this.#size = (await file.stat()).size;
      }
      this.isExhausted = this.#end + HEAD_BYTES >= this.#size;
    });
  }

  /** Resolves after fsync. Returns false if the writes do not fit, or the disk refuses them. */
  append(writes: readonly RawWrite[]): Promise<boolean> {
    const batch = Buffer.from(
      pack(writes.map((write): Row => [write.key, write.type === 'put' ? write.value : null])),
    );
    return this.#inTurn(async () => {
      const head = Buffer.alloc(HEAD_BYTES);
      head.writeUInt32BE(batch.length);
      head.writeUInt32BE(crc32(batch, this.#round), 4);
      const fits = this.#end + HEAD_BYTES + batch.length <= this.#size;
      const isWritten =
        fits &&
        (await this.#write(this.#end, Buffer.concat([head, batch])).then(
          () => true,
          () => false,
        ));
      if (isWritten) this.#apply(batch);
      this.isExhausted = !isWritten;
      return isWritten;
    });
  }

  /** Passes the writes to the database, and empties the reserve. Nothing else may write meanwhile. */
  drain(write: (writes: RawWrite[]) => Promise<void>): Promise<void> {
    return this.#inTurn(async () => {
      if (this.rows.size === 0) return;
      await write(
        [...this.rows].map(([key, value]) => (value ? { type: 'put', key, value } : { type: 'del', key })),
      );
      const round = Buffer.alloc(ROUND_BYTES);
      round.writeUInt32BE((this.#round + 1) >>> 0);
      await this.#write(0, round);
      this.#round = round.readUInt32BE();
      this.#end = ROUND_BYTES;
      this.rows.clear();
    });
  }

  close(): Promise<void> {
    return this.#inTurn(async () => this.#file?.close());
  }

  #apply(batch: Buffer): void {
    for (const [key, value] of unpack(batch) as Row[]) this.rows.set(key, value);
    this.#end += HEAD_BYTES + batch.length;
  }

  async #write(position: number, bytes: Uint8Array): Promise<void> {
    if (this.#file) await writeExactly(this.#file, position, bytes);
    await this.#file?.datasync();
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const done = this.#last.then(work);
    this.#last = done.catch(() => undefined);
    return done;
  }
}
