import { buffer } from 'node:stream/consumers';
import { codeOf, PresageError } from '../../../../protocol/core/errors.ts';
import { bytesOf, type Piece } from '../../../../protocol/core/ports/extents.ts';
import type { Replica } from '../../../../protocol/core/replica.ts';
import { HEAD_BYTES, indexAt, rangeOfSlice, type SlicedFile } from '../../../../protocol/core/slices.ts';
import type { BodySource } from '../../cache/reply.ts';
import { type Check, contentOf, type Part } from './proofs.ts';
import type { SliceReader } from './slice-reader.ts';

/** One pass over a whole file that must have a hash. No byte is sent before its part has been checked; see `proofs.ts`. */
export class ProvenRead {
  readonly #file: SlicedFile;
  readonly #check: Check;
  readonly #refute: () => Promise<void>;
  /** The end of the last part that was checked. */
  #checked = 0;
  #isFromSlices = false;

  /** `refute` is called before the read fails with `ORIGIN_CORRUPT`. */
  constructor(file: SlicedFile, check: Check, refute: () => Promise<void>) {
    this.#file = file;
    this.#check = check;
    this.#refute = refute;
  }

  /** Yields the file from its head and its slices. The head waits for the first slice, which may reveal a change. */
  async *slices(head: BodySource, reader: SliceReader): AsyncGenerator<Piece> {
    this.#isFromSlices = true;
    try {
      for await (const [index, slice] of reader.stored({ start: 0, end: this.#file.size })) {
        if (index === 0) yield await this.#checkPart(await buffer(bytesOf(head.read(0, HEAD_BYTES))));
        if (slice instanceof Uint8Array) yield await this.#checkPart(slice);
        else yield* this.#piecesOf(index, slice, reader);
      }
    } finally {
      this.#isFromSlices = false;
    }
  }

  /** Yields a stored slice. If that is evicted before its end, the plain reader gets it again. */
  async *#piecesOf(index: number, slice: Replica, reader: SliceReader): AsyncGenerator<Piece> {
    const range = rangeOfSlice({ file: this.#file, index });
    let sent = 0;
    try {
      await this.#checkPart(slice);
      for await (const piece of reader.piecesOf(slice)) {
        sent += piece.length;
        yield piece;
      }
    } catch (error) {
      if (codeOf(error) === 'ORIGIN_CORRUPT') throw error;
      const bytes = await buffer(bytesOf(reader.read(range)));
      if (this.#checked < range.end) await this.#checkPart(bytes);
      else if (contentOf(bytes) !== slice.content) await this.#fail();
      yield bytes.subarray(sent);
    }
  }

  /** Passes on the body of a reply. If another source takes over from `slices`, its bytes are checked part by part too. */
  async *guard(pieces: AsyncIterable<Piece>): AsyncGenerator<Piece> {
    let [sent, waiting, waitingBytes] = [0, [] as Buffer[], 0];
    for await (const piece of pieces) {
      if (this.#isFromSlices) {
        sent += piece.length;
        yield piece;
        continue;
      }
      if (sent !== this.#checked)
        throw new PresageError('CONTENT_MISSING', 'a slice was lost while it was sent');
      for await (const bytes of bytesOf([piece])) waiting.push(Buffer.from(bytes));
      waitingBytes += piece.length;
      for (let length = this.#nextLength; length > 0 && waitingBytes >= length; length = this.#nextLength) {
        const all = Buffer.concat(waiting);
        [sent, waiting, waitingBytes] = [sent + length, [all.subarray(length)], waitingBytes - length];
        yield await this.#checkPart(all.subarray(0, length));
      }
    }
  }

  get #nextLength(): number {
    const at = this.#checked;
    return (at < HEAD_BYTES ? HEAD_BYTES : rangeOfSlice({ file: this.#file, index: indexAt(at) }).end) - at;
  }

  async #checkPart<T extends Part>(part: T): Promise<T> {
    if (!(await this.#check(part))) await this.#fail();
    this.#checked += this.#nextLength;
    return part;
  }

  async #fail(): Promise<never> {
    await this.#refute();
    throw new PresageError('ORIGIN_CORRUPT');
  }
}
