/** Minimum number of bytes that are forwarded together. */
const STEP_BYTES = 128 * 1024;

/**
 * A blob of one chunk that is forwarded while it arrives, so that a chain of PoPs does not wait for it at every hop. Its
 * end is held back until the hash is verified, so this PoP never completes a response with wrong bytes.
 */
export class ArrivingChunk {
  readonly size: number;
  readonly #begun = Promise.withResolvers<boolean>();
  readonly #ended = Promise.withResolvers<void>();
  readonly #readers: ((bytes: Buffer) => void)[] = [];
  #bytes: Buffer = Buffer.alloc(0);

  constructor(size: number) {
    this.size = size;
  }

  /** Resolves with true when there are bytes to forward, or with false if the transfer ends without any. */
  get begun(): Promise<boolean> {
    return this.#begun.promise;
  }

  get hasBegun(): boolean {
    return this.#bytes.length > 0;
  }

  /** Reports all bytes so far. Report the complete chunk only after verifying it. */
  received(bytes: Buffer): void {
    if (this.hasBegun && bytes.length < Math.min(this.size, this.#bytes.length + STEP_BYTES)) return;
    for (const read of this.#readers) read(bytes.subarray(this.#bytes.length));
    this.#bytes = bytes;
    this.#begun.resolve(true);
  }

  /** Ends the transfer, whose buffer is about to be reused. */
  end(): void {
    this.#bytes = Buffer.alloc(0);
    this.#begun.resolve(false);
    this.#ended.resolve();
  }

  /** Passes the bytes to `read`, which must copy them. Resolves when the transfer has ended, even if it has failed. */
  forward(read: (bytes: Buffer) => void): Promise<void> {
    read(this.#bytes);
    this.#readers.push(read);
    return this.#ended.promise;
  }
}
