import type { Socket } from 'node:net';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { limitUnsentBytes } from '../../platform/tcp-options.ts';
import { WRITE_BYTES } from '../messages/write-lengths.ts';

/** Maximum content of a TLS record, bytes. */
export const RECORD_BYTES = 16 * 1024;
/**
 * A record can only be read when all of it is there, and a full one exceeds what TCP sends in its first round trip. With
 * short ones at first, a browser finds the style sheets of a page sooner.
 */
const FIRST_RECORD_BYTES = 4 * 1024;
/** Time over which the speed of a connection is averaged, and the time that one write should take, real ms. */
const AVERAGE_MS = 100;
const WRITE_MS = 25;

/**
 * Keeps little unsent on a slow connection, because an urgent response cannot overtake what is written already. That takes
 * more writes, so both their length and the kernel's queue grow with the speed.
 */
export class Pace {
  readonly #socket: Socket;
  readonly #clock: Clock;
  #totalBytes = 0;
  /** Written bytes, which count less the older they were at `#measuredAt`. */
  #recentBytes = 0;
  #measuredAt = 0;
  #isSlow = false;

  constructor(socket: Socket, clock: Clock) {
    this.#socket = socket;
    this.#clock = clock;
  }

  /** Prepares the socket for a write, and returns how many bytes that should have at most. */
  nextWrite(): number {
    if (this.#totalBytes < RECORD_BYTES) return FIRST_RECORD_BYTES;
    const now = this.#clock.monotonic();
    this.#recentBytes *= Math.exp((this.#measuredAt - now) / AVERAGE_MS);
    this.#measuredAt = now;
    const bytes = (this.#recentBytes * WRITE_MS) / AVERAGE_MS;
    if (this.#isSlow ? bytes >= WRITE_BYTES.short : bytes < RECORD_BYTES) {
      this.#isSlow = !this.#isSlow;
      void limitUnsentBytes(this.#socket, this.#isSlow ? RECORD_BYTES : undefined);
    }
    return RECORD_BYTES * Math.max(1, Math.floor(bytes / RECORD_BYTES));
  }

  wrote(bytes: number): void {
    this.#totalBytes += bytes;
    this.#recentBytes += bytes;
  }
}
