import type { Extent } from '../../../protocol/core/ports/extents.ts';

export interface TransitWatcher {
  /** Called whenever the connection has taken bytes. */
  progressed?(transit: Transit): void;
  /** Called whenever bytes have to come from the disk. */
  loading?(bytes: Promise<unknown>): void;
  /** Called once: after the last byte, when the connection has closed, or with the failure of the file. */
  ended(transit: Transit, failure?: unknown): void;
}

/** An extent on its way to a client. It holds the file, and a connection takes its bytes as fast as the client does. */
export class Transit {
  readonly extent: Extent;
  /** Number of bytes that the connection has taken. */
  taken = 0;
  isEnded = false;
  readonly #watcher: TransitWatcher;
  /** The next bytes, if they had to come from the disk. */
  #loaded: Uint8Array | undefined;
  #isLoading = false;

  constructor(extent: Extent, watcher: TransitWatcher) {
    this.extent = extent;
    this.#watcher = watcher;
    extent.file.hold();
  }

  get left(): number {
    return this.extent.length - this.taken;
  }

  /**
   * Returns how many bytes can be taken now, at most `max`. If there are none, it loads some from the disk, and then calls
   * `resume` unless it has ended.
   */
  ready(max: number, resume: () => void): number {
    if (this.isEnded || this.#isLoading) return 0;
    if (this.#loaded) return Math.min(max, this.#loaded.length);
    const { file, position } = this.extent;
    const length = Math.min(max, this.left);
    if (file.isReady(position + this.taken, length)) return length;
    this.#isLoading = true;
    this.load(position + this.taken, this.left).then(
      (bytes) => {
        this.#isLoading = false;
        this.#loaded = bytes;
        if (!this.isEnded) resume();
      },
      (failure) => this.end(failure),
    );
    return 0;
  }

  /** Reads bytes at a position of the file from the disk. */
  load(position: number, length: number): Promise<Uint8Array> {
    const bytes = this.extent.file.load(position, length);
    this.#watcher.loading?.(bytes);
    return bytes;
  }

  /** Fills `views` with bytes that are ready. Throws if the file has changed. */
  copyTo(views: readonly Uint8Array[]): void {
    const loaded = this.#loaded;
    if (!loaded) this.extent.file.read(views, this.extent.position + this.taken);
    let length = 0;
    for (const view of views) {
      if (loaded) view.set(loaded.subarray(length, length + view.length));
      length += view.length;
    }
    this.#loaded = loaded && length < loaded.length ? loaded.subarray(length) : undefined;
    this.advance(length);
  }

  advance(bytes: number): void {
    this.taken += bytes;
    this.#watcher.progressed?.(this);
  }

  end(failure?: unknown): void {
    if (this.isEnded) return;
    this.isEnded = true;
    this.extent.file.release();
    this.#watcher.ended(this, failure);
  }
}
