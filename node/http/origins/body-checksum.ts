import { createCipheriv, createHash, type Hash, randomBytes } from 'node:crypto';
import { Extent, type ExtentDigest, type Piece } from '../../../protocol/core/ports/extents.ts';
import type { ByteRange } from '../semantics/ranges.ts';

const KEY = randomBytes(16);

/** A checksum of the bytes that a client has got. GMAC is several times faster than SHA-256, and as safe while key and result stay here. */
export class BodyChecksum {
  readonly #mac = createCipheriv('aes-128-gcm', KEY, Buffer.alloc(12));
  /** The parts for which their SHA-256 was added, because it was known. */
  readonly #hashed: ByteRange[] = [];
  /** The last extents, as one. Their hash is not added yet, because that of the next one may include them. */
  #pending: Extent | undefined;
  #length = 0;
  #tag: Buffer | undefined;

  get length(): number {
    return this.#length + (this.#pending?.length ?? 0);
  }

  add(piece: Uint8Array): void {
    this.#addPending();
    this.#mac.setAAD(piece);
    this.#length += piece.length;
  }

  addPiece(piece: Piece): Promise<void> | void {
    return piece instanceof Extent ? this.addExtent(piece) : this.add(piece);
  }

  /** Adds all of an extent, or throws and adds nothing. */
  async addExtent(extent: Extent): Promise<void> {
    const { file, position, length, digest } = extent;
    const last = this.#pending;
    const follows = last?.file === file && last.position + last.length === position;
    if (follows && digest?.length === last.length + length)
      this.#pending = new Extent(file, last.position, digest.length, digest);
    else if (digest?.length === length) {
      this.#addPending();
      this.#pending = extent;
    } else {
      const pieces: Uint8Array[] = [];
      for await (const piece of extent.bytes()) pieces.push(piece);
      for (const piece of pieces) this.add(piece);
    }
  }

  #addPending(): void {
    const digest = this.#pending?.digest;
    if (!digest) return;
    this.#pending = undefined;
    this.addHashed(digest);
  }

  /** Adds bytes by their SHA-256. */
  addHashed(digest: ExtentDigest): void {
    this.#addPending();
    this.#mac.setAAD(Buffer.from(digest.hash, 'hex'));
    this.#hashed.push({ start: this.#length, end: this.#length + digest.length });
    this.#length += digest.length;
  }

  /** Returns a check whether another body starts with the same bytes. Add nothing afterwards. */
  comparison(): { add(piece: Uint8Array): void; isEqual(): boolean } {
    const other = new BodyChecksum();
    let [at, next] = [0, 0];
    let hash: Hash | undefined;
    const add = (piece: Uint8Array): void => {
      for (let rest = piece; rest.length > 0;) {
        const { start = Number.POSITIVE_INFINITY, end = start } = this.#hashed[next] ?? {};
        const part = rest.subarray(0, (at < start ? start : end) - at);
        if (at < start) other.add(part);
        else hash = (hash ?? createHash('sha256')).update(part);
        at += part.length;
        rest = rest.subarray(part.length);
        if (!hash || at < end) continue;
        other.add(hash.digest());
        hash = undefined;
        next += 1;
      }
    };
    const expected = this.#finish();
    return { add, isEqual: () => other.#finish().equals(expected) };
  }

  #finish(): Buffer {
    if (this.#tag) return this.#tag;
    this.#addPending();
    this.#mac.final();
    this.#tag = this.#mac.getAuthTag();
    return this.#tag;
  }
}
