import {
  type Blobs,
  type BlobWriter,
  chunkHashOf,
  type Follower,
  PIECE_BYTES,
  type StoreOptions,
} from '../../../protocol/core/ports/blobs.ts';
import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import type { FetchedResponse } from '../../../protocol/core/replica.ts';

/**
 * Collects a response body for the store: in memory up to `MAX_BODY_BYTES`, otherwise as a blob. A body of one piece is
 * written at its end, because following its file would cost more than keeping it in memory.
 */
export class ContentWriter {
  readonly #blobs: Pick<Blobs, 'create'>;
  readonly #options: StoreOptions;
  readonly #follower: Follower | undefined;
  #pieces: Uint8Array[] = [];
  #length = 0;
  #blob: BlobWriter | undefined;

  constructor(blobs: Pick<Blobs, 'create'>, options: StoreOptions, follower?: Follower) {
    this.#blobs = blobs;
    this.#options = options;
    this.#follower = follower;
  }

  /** Whether the bytes go to a file that the follower can read. */
  get isFollowed(): boolean {
    return this.#blob?.isFollowed === true;
  }

  get #isShort(): boolean {
    return Math.max(this.#length, this.#options.size ?? 0) <= PIECE_BYTES;
  }

  /** See `BlobWriter.write`. */
  write(bytes: Uint8Array): Promise<void> | undefined {
    this.#length += bytes.length;
    this.#pieces.push(bytes);
    return this.#isShort ? undefined : this.#flush();
  }

  #flush(): Promise<void> | undefined {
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
    await this.#blob?.abort().catch(() => undefined);
  }
}
