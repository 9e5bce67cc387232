import { SLICE_BYTES } from '../../../../protocol/core/slices.ts';

/** Maximum distance for a download, and for a player, which may leave at any time. */
const DOWNLOAD_BYTES_MAX = 7 * SLICE_BYTES;
const PLAYER_BYTES_MAX = SLICE_BYTES;
/** Rate with which a download fills a long path from its first slice on: 200 Mbit/s. */
const DOWNLOAD_BYTES_PER_MS = 25_000;
/** Maximum distance for a player, relative to the bytes that it has read. Socket buffers make any client fast at first. */
const PLAYER_SHARE = 1 / 8;
/** Number of recent bytes from which the speed of a client is estimated. */
const RECENT_BYTES = 4 * SLICE_BYTES;

/** Decides how far ahead of a reader slices are fetched. */
export class ReadAhead {
  readonly #mayLeave: boolean;
  #readBytes = 0;
  #msPerByte = 0;
  #fetchMs = 0;

  constructor(reader: 'player' | 'download') {
    this.#mayLeave = reader === 'player';
  }

  /** The distance from the reader at which the fetch of a slice starts. For a player, it arrives just in time. */
  get bytes(): number {
    const inFlight = this.#fetchMs * DOWNLOAD_BYTES_PER_MS;
    if (!this.#mayLeave) return Math.min(DOWNLOAD_BYTES_MAX, SLICE_BYTES + this.#readBytes + inFlight);
    const duringFetch = this.#msPerByte > 0 ? this.#fetchMs / this.#msPerByte : PLAYER_BYTES_MAX;
    return Math.min(duringFetch, PLAYER_SHARE * this.#readBytes, PLAYER_BYTES_MAX);
  }

  /** Records that the reader took `ms` to accept more bytes. */
  read(bytes: number, ms: number): void {
    if (bytes === 0) return;
    this.#readBytes += bytes;
    this.#msPerByte += (ms - bytes * this.#msPerByte) / Math.min(this.#readBytes, RECENT_BYTES);
  }

  /** Records the time until the first byte of a slice. Stored slices lower the estimate only gradually. */
  opened(ms: number): void {
    this.#fetchMs = Math.max(ms, this.#fetchMs / 2);
  }
}
