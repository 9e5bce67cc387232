import {
  type Blobs,
  type BlobWriter,
  chunkHashOf,
  type Follower,
  PIECE_BYTES,
  type StoreOptions,
} from '../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import type { FetchedResponse } from '../../../protocol/core/replica.ts';

/**
 * Time for which bytes in the middle of a body wait for more, real ms. Each write wakes all readers, and a socket delivers
 * only a few packets at a time. The first and the last bytes never wait, nor does a body of unknown length.
 */
const GATHER_MS = 20;

/**
 * Collects a response body for the store: in memory up to `MAX_BODY_BYTES`, otherwise as a blob. A body of one piece is
 * written at its end, because following its file would cost more than keeping it in memory.
 */
export class ContentWriter {
  readonly #blobs: Pick<Blobs, 'create'>;
  readonly #options: StoreOptions;
  readonly #follower: Follower | undefined;
  readonly #clock: Clock;
  readonly #size: number;
  #pieces: Uint8Array[] = [];
  #length = 0;
  #written = 0;
  #cancelFlush: (() => void) | undefined;
  #blob: BlobWriter | undefined;

  /** `size` is that of the body, if it is known. */
  constructor(
    { blobs, clock }: { readonly blobs: Pick<Blobs, 'create'>; readonly clock: Clock },
    options: StoreOptions,
    size = 0,
    follower?: Follower,
  ) {
    this.#blobs = blobs;
    this.#options = options;
    this.#follower = follower;
    this.#clock = clock;
    this.#size = size;
  }

  /** Whether the bytes go to a file that the follower can read. */
  get isFollowed(): boolean {
    return this.#blob?.isFollowed === true;
  }

  get #isShort(): boolean {
    return Math.max(this.#length, this.#size) <= PIECE_BYTES;
  }

  /** See `BlobWriter.write`. */
  write(bytes: Uint8Array): Promise<void> | undefined {
    this.#length += bytes.length;
    this.#pieces.push(bytes);
    if (this.#isShort) return undefined;
    const isDue = !this.isFollowed || this.#length >= Math.min(this.#size, this.#written + PIECE_BYTES);
    if (isDue) return this.#flush();
    // The next write reports a failure again.
    this.#cancelFlush ??= this.#clock.after(GATHER_MS, () => void this.#flush()?.catch(() => undefined));
    return undefined;
  }

  #flush(): Promise<void> | undefined {
    this.#cancelFlush?.();
    this.#cancelFlush = undefined;
    this.#written = this.#length;
    try {
      this.#blob ??= this.#blobs.create(this.#options, this.#isShort ? undefined : this.#follower);
    } catch (error) {
      return Promise.reject(error);
    }
    const pauses = this.#pieces.splice(0).flatMap((piece) => this.#blob?.write(piece) ?? []);
    return pauses.length > 0 ? Promise.all(pauses).then(() => undefined) : undefined;
  }

  async finish(): Promise<Pick<FetchedResponse, 'content' | 'size' | 'body'>> {
    const pause = this.#length > MAX_BODY_BYTES && this.#flush();
    if (pause) await pause;
    if (this.#blob) {
      const { hash: content, size } = await this.#blob.finish();
      return { content, size };
    }
    const [first] = this.#pieces;
    const body = first?.length === this.#length ? first : Buffer.concat(this.#pieces);
    return { content: chunkHashOf(body), size: body.length, body };
  }

  /** Never rejects. */
  async abort(): Promise<undefined> {
    this.#cancelFlush?.();
    await this.#blob?.abort().catch(() => undefined);
  }
}
