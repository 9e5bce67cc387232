/** The body of an origin response: a `Readable` while it arrives, or a `WholeBody`. */
export interface OriginBody extends AsyncIterable<Buffer> {
  /** Set if all bytes have arrived together with the head. They may be used without reading the body. */
  readonly whole?: Buffer;
  readonly destroyed: boolean;
  readonly readableEnded: boolean;
  /** Reports that the body goes at the pace of one client, and not into the store. It then takes less memory. */
  shortenPieces?(): void;
  /** Discards the bytes, and keeps the connection. */
  resume(): void;
  destroy(): void;
  once(event: 'close', listener: () => void): void;
}

/** A body that has arrived together with its head, as most do. A stream would cost more than sending it. */
export class WholeBody implements OriginBody {
  readonly whole: Buffer;
  destroyed = false;
  readableEnded = false;
  #listeners: (() => void)[] | undefined;

  constructor(whole: Buffer) {
    this.whole = whole;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Buffer> {
    if (this.readableEnded) return;
    if (this.destroyed) throw new Error('the body was destroyed before it was read');
    this.resume();
    if (this.whole.length > 0) yield this.whole;
  }

  resume(): void {
    this.readableEnded ||= !this.destroyed;
    this.destroy();
  }

  destroy(): void {
    this.destroyed = true;
    if (this.#listeners) for (const listener of this.#listeners.splice(0)) queueMicrotask(listener);
  }

  once(_event: 'close', listener: () => void): void {
    this.#listeners ??= [];
    this.#listeners.push(listener);
  }
}

/** A body whose pieces come from a generator. `close` must make a pending piece fail. */
export class ArrivingBody implements OriginBody {
  destroyed = false;
  readableEnded = false;
  readonly shortenPieces: () => void;
  readonly #pieces: AsyncIterable<Buffer>;
  readonly #listeners: (() => void)[];

  constructor(pieces: AsyncIterable<Buffer>, close: () => void, shortenPieces = (): void => undefined) {
    this.shortenPieces = shortenPieces;
    this.#pieces = pieces;
    this.#listeners = [close];
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Buffer> {
    try {
      if (!this.destroyed) yield* this.#pieces;
      if (this.destroyed) throw new Error('the body was destroyed before its end');
      this.readableEnded = true;
    } finally {
      this.destroy();
    }
  }

  resume(): void {
    this.destroy();
  }

  destroy(): void {
    this.destroyed = true;
    for (const listener of this.#listeners.splice(0)) queueMicrotask(listener);
  }

  once(_event: 'close', listener: () => void): void {
    this.#listeners.push(listener);
  }
}
