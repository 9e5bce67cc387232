import { SLICE_BYTES } from '../../../../protocol/core/slices.ts';

/** Maximum distance for a download, and for a player, which may leave at any time. */
const DOWNLOAD_BYTES_MAX = 7 * SLICE_BYTES;
const PLAYER_BYTES_MAX = 3 * SLICE_BYTES;
/** Rate with which a download fills a long path from its first slice on: 200 Mbit/s. */
const DOWNLOAD_BYTES_PER_MS = 25_000;

/** Decides how far ahead of a reader slices are fetched. */
export class ReadAhead {
  readonly #maxBytes: number;
  #readBytes = 0;
  #fetchMs = 0;

  constructor(reader: 'player' | 'download') {
    this.#maxBytes = reader === 'player' ? PLAYER_BYTES_MAX : DOWNLOAD_BYTES_MAX;
  }

  /** The distance from the reader at which the fetch of a slice starts. */
  get bytes(): number {
    return Math.min(this.#maxBytes, SLICE_BYTES + this.#readBytes + this.#fetchMs * DOWNLOAD_BYTES_PER_MS);
  }

  read(bytes: number): void {
    this.#readBytes += bytes;
  }

  /** Records the time until the first byte of a slice. Stored slices lower the estimate only gradually. */
  opened(ms: number): void {
    this.#fetchMs = Math.max(ms, this.#fetchMs / 2);
  }
}
