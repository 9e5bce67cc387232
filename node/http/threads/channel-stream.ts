import { Duplex } from 'node:stream';
import type { Link, LinkFrame } from './link.ts';

/** A byte stream with backpressure whose other end is in another thread. Destroying one end destroys both. */
export class ChannelStream extends Duplex {
  readonly channel: number;
  readonly #link: Link;
  #written: (() => void) | undefined;
  #isFull = false;
  #isAwaited = false;
  #isClosing = false;

  constructor(link: Link, channel: number) {
    super();
    this.channel = channel;
    this.#link = link;
    link.channels.set(channel, (frame) => this.#receive(frame));
    // Ignore errors: the only one is a write after the end, and `close` follows it.
    this.on('error', () => undefined);
  }

  /** Like the method of a socket: closes after the buffered bytes. It does not wait for a reader, which may never come. */
  destroySoon(): void {
    this.#isClosing = true;
    this.#confirmWrite();
    this.end(() => this.destroy());
  }

  override _writev(chunks: readonly { chunk: Buffer }[], written: () => void): void {
    for (const { chunk } of chunks) this.#link.send(['data', this.channel, this.#link.copy(chunk)]);
    this.#written = written;
    if (this.#isClosing) this.#confirmWrite();
    else this.#link.send(['wait', this.channel]);
  }

  override _final(done: () => void): void {
    this.#link.send(['end', this.channel]);
    done();
  }

  override _read(): void {
    if (this.#isAwaited) this.#link.send(['drain', this.channel]);
    this.#isFull = false;
    this.#isAwaited = false;
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.#link.close(this.channel);
    done(error);
  }

  #confirmWrite(): void {
    const written = this.#written;
    this.#written = undefined;
    written?.();
  }

  #receive(frame: LinkFrame): void {
    switch (frame[0]) {
      case 'data':
        this.#isFull = !this.push(frame[2]);
        return;
      case 'wait':
        this.#isAwaited = true;
        if (!this.#isFull) this._read();
        return;
      case 'drain':
        this.#confirmWrite();
        return;
      case 'end':
        this.push(null);
        return;
      case 'close':
        this.#link.channels.delete(this.channel);
        // Flush the buffered bytes, which the other end counts as delivered. `read` emits them even while paused.
        while (this.read() !== null);
        this.destroy();
    }
  }
}
