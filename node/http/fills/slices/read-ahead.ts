import { SLICE_BYTES } from '../../../../protocol/core/slices.ts';
import { BATCH_SLICES_MAX } from './batches.ts';
import { IDLE_MS } from './download.ts';

/** Maximum distance. A player may leave at any time, and a copy fetches its next batch while it stores the last. */
const BYTES_MAX = {
  player: 3 * SLICE_BYTES,
  download: 7 * SLICE_BYTES,
  copy: BATCH_SLICES_MAX * SLICE_BYTES,
};
/** Rate with which a download fills a long path from its first slice on: 200 Mbit/s. */
const DOWNLOAD_BYTES_PER_MS = 25_000;

/** A client's batch is at most this share of what it has read, because it may leave before the batch's end. */
const BATCH_SHARE = 1 / 8;

/** What the buffers of a connection take although its client reads nothing, bytes. */
const BUFFERED_BYTES = 4 * SLICE_BYTES;
/** A run is this many times as long as what its reader has taken without a pause. */
const RUN_GROWTH = 8;

/** Decides how far ahead of a reader slices are fetched. */
export class ReadAhead {
  readonly #reader: 'player' | 'download' | 'copy';
  #readBytes = 0;
  #fetchMs = 0;
  /** What had been read at the last pause, bytes. */
  #pausedAfter: number | undefined;
  /** The time that the reader has taken since a slice was last opened, real ms. No response is cut meanwhile. */
  #busyMs = 0;

  /** A `copy` needs all slices, and advances only when they are stored. */
  constructor(reader: 'player' | 'download' | 'copy') {
    this.#reader = reader;
  }

  /** The distance from the reader at which the fetch of a slice starts. */
  get bytes(): number {
    const wanted = SLICE_BYTES + this.#readBytes + this.#fetchMs * DOWNLOAD_BYTES_PER_MS;
    return Math.min(BYTES_MAX[this.#reader], wanted);
  }

  /** The number of slices that are opened together; see `batches.ts`. */
  get batchSlices(): number {
    const bytes = this.#reader === 'copy' ? this.#readBytes : BATCH_SHARE * this.#readBytes;
    return Math.max(1, Math.min(BATCH_SLICES_MAX, Math.floor(bytes / SLICE_BYTES)));
  }

  /**
   * Returns the length of a run that begins with the slice that is opened now. A response that is given up
   * wastes what is on its way, so a player, and any reader that has paused, must first show that it goes on.
   */
  runBytes(): number {
    if (this.#busyMs >= IDLE_MS) this.#pausedAfter = this.#readBytes;
    this.#busyMs = 0;
    if (this.#reader !== 'player' && this.#pausedAfter === undefined) return Number.POSITIVE_INFINITY;
    const taken = this.#readBytes - (this.#pausedAfter ?? 0);
    return taken > BUFFERED_BYTES ? RUN_GROWTH * taken : 0;
  }

  /** `ms` is the time that the reader has needed for the bytes, and not their source. */
  read(bytes: number, ms = 0): void {
    this.#busyMs += ms;
    this.#readBytes += bytes;
  }

  /** Records the time until the first byte of a slice. Stored slices lower the estimate only gradually. */
  opened(ms: number): void {
    this.#fetchMs = Math.max(ms, this.#fetchMs / 2);
  }
}
