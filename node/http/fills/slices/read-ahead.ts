import { SLICE_BYTES } from '../../../../protocol/core/slices.ts';
import { BATCH_SLICES_MAX } from './batches.ts';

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

/** Decides how far ahead of a reader slices are fetched. */
export class ReadAhead {
  readonly #reader: 'player' | 'download' | 'copy';
  #readBytes = 0;
  #fetchMs = 0;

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

  read(bytes: number): void {
    this.#readBytes += bytes;
  }

  /** Records the time until the first byte of a slice. Stored slices lower the estimate only gradually. */
  opened(ms: number): void {
    this.#fetchMs = Math.max(ms, this.#fetchMs / 2);
  }
}
