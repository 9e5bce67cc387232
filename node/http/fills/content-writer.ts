import {
  type Blobs,
  type BlobWriter,
  chunkHashOf,
  type StoreOptions,
} from '../../../protocol/ports/blobs.ts';
import { MAX_BODY_BYTES } from '../../../protocol/ports/entries.ts';
import type { FetchedResponse } from '../../../protocol/replica.ts';

/** Collects a response body for the store: in memory up to `MAX_BODY_BYTES`, otherwise as a blob. */
export class ContentWriter {
  readonly #blobs: Pick<Blobs, 'create'>;
  readonly #options: StoreOptions;
  #pieces: Uint8Array[] = [];
  #length = 0;
  #blob: BlobWriter | undefined;

  constructor(blobs: Pick<Blobs, 'create'>, options: StoreOptions) {
    this.#blobs = blobs;
    this.#options = options;
  }

  /** Throws `STORE_*` or `CONTENT_TOO_LARGE`. */
  async write(bytes: Uint8Array): Promise<void> {
    this.#length += bytes.length;
    if (this.#blob) return this.#blob.write(bytes);
    this.#pieces.push(bytes);
    if (this.#length <= MAX_BODY_BYTES) return;
    this.#blob = await this.#blobs.create(this.#options);
    for (const piece of this.#pieces) await this.#blob.write(piece);
    this.#pieces = [];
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

  async abort(): Promise<void> {
    await this.#blob?.abort();
  }
}
