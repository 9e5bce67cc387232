import {
  type Blobs,
  type BlobWriter,
  chunkHashOf,
  type Follower,
  type StoreOptions,
} from '../../../protocol/core/ports/blobs.ts';
import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import type { FetchedResponse } from '../../../protocol/core/replica.ts';

/** Collects a response body for the store: in memory up to `MAX_BODY_BYTES`, otherwise as a blob. */
export class ContentWriter {
  readonly #blobs: Pick<Blobs, 'create'>;
  readonly #options: StoreOptions;
  readonly #follower: Follower | undefined;
  readonly #isLarge: boolean;
  #pieces: Uint8Array[] = [];
  #length = 0;
  #blob: BlobWriter | undefined;

  /** `size` is that of the body, if it is known. */
  constructor(blobs: Pick<Blobs, 'create'>, options: StoreOptions, size = 0, follower?: Follower) {
    this.#blobs = blobs;
    this.#options = options;
    this.#follower = follower;
    this.#isLarge = size > MAX_BODY_BYTES;
  }

  /** Whether the bytes go to a file that the follower can read. */
  get isFollowed(): boolean {
    return this.#blob?.isFollowed === true;
  }

  /** See `BlobWriter.write`. */
  write(bytes: Uint8Array): Promise<void> | undefined {
    this.#length += bytes.length;
    if (this.#blob) return this.#blob.write(bytes);
    this.#pieces.push(bytes);
    if (this.#length <= MAX_BODY_BYTES && !this.#isLarge) return undefined;
    try {
      this.#blob = this.#blobs.create(this.#options, this.#follower);
    } catch (error) {
      return Promise.reject(error);
    }
    const pieces = this.#pieces.splice(0);
    return this.#blob.write(pieces.length === 1 ? bytes : Buffer.concat(pieces));
  }

  async finish(): Promise<Pick<FetchedResponse, 'content' | 'size' | 'body'>> {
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
