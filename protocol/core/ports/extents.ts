import type { BlobHash } from '../ids.ts';

/** Maximum size of a piece of a body in memory, bytes. Slow clients have a deadline for this many. */
export const PIECE_BYTES = 256 * 1024;

/** The state of a file in which its bytes were verified. Any write changes it. */
export interface FileStamp {
  /** Undefined for a file that is about to be renamed, which changes this time. */
  readonly ctimeMs: number | undefined;
  readonly mtimeMs: number;
  readonly size: number;
}

/** What another thread needs to read a file while this one holds it. */
export interface LentFile {
  readonly fd: number;
  readonly stamp: FileStamp | undefined;
  /** One byte of shared memory, which is set once the page cache must no longer be trusted. */
  readonly markUnverified: Uint8Array;
}

/** An open file. It stays readable for as long as it is held, even after it is deleted. */
export interface ExtentFile {
  hold(): void;
  release(): void;
  /** Whether `read` may be called now: the bytes are verified, and need no disk. */
  isReady(position: number, length: number): boolean;
  /** Fills `views`. Throws `CONTENT_MISMATCH` if the file has changed. */
  read(views: readonly Uint8Array[], position: number): void;
  /** Waits for the disk, and returns at least one of the bytes. Throws `CONTENT_*` or `STORE_IO`. */
  load(position: number, length: number): Promise<Uint8Array>;
  lend(): LentFile;
}

/** The SHA-256 of the `length` bytes before the end of an extent. They may begin before it. */
export interface ExtentDigest {
  readonly length: number;
  readonly hash: BlobHash;
}

/**
 * A place in a file, which stands for its bytes until a connection takes them. It is valid until its reader asks for the
 * next piece. Whoever needs it for longer holds its file.
 */
export class Extent {
  readonly file: ExtentFile;
  readonly position: number;
  readonly length: number;
  readonly digest: ExtentDigest | undefined;

  constructor(file: ExtentFile, position: number, length: number, digest?: ExtentDigest) {
    this.file = file;
    this.position = position;
    this.length = length;
    this.digest = digest;
  }

  subarray(start: number, end = this.length): Extent {
    const digest = end >= this.length ? this.digest : undefined;
    return new Extent(this.file, this.position + start, Math.min(end, this.length) - start, digest);
  }

  /** Yields copies of the bytes, at most `PIECE_BYTES` at a time. */
  async *bytes(): AsyncGenerator<Uint8Array> {
    const { file } = this;
    const end = this.position + this.length;
    for (let at = this.position; at < end;) {
      const length = Math.min(PIECE_BYTES, end - at);
      const isReady = file.isReady(at, length);
      const bytes = isReady ? Buffer.allocUnsafeSlow(length) : await file.load(at, end - at);
      if (isReady) file.read([bytes], at);
      at += bytes.length;
      for (let from = 0; from < bytes.length; from += PIECE_BYTES)
        yield bytes.subarray(from, from + PIECE_BYTES);
    }
  }
}

/** A part of a body. */
export type Piece = Uint8Array | Extent;

/** Yields a body as bytes, for a reader that has to look at them. */
export async function* bytesOf(pieces: AsyncIterable<Piece> | Iterable<Piece>): AsyncGenerator<Uint8Array> {
  for await (const piece of pieces) {
    if (piece instanceof Extent) yield* piece.bytes();
    else yield piece;
  }
}
