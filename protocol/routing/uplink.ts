import { PIECE_BYTES } from '../core/ports/extents.ts';
import { FILL } from './shares.ts';

// The queue of a full link is in a router, which delays and drops the packets of a page like those of a video. So large
// responses queue here instead. Each books time on the link for its next part, and waits until then. Small ones never wait.
//
// - Large responses get what the other traffic of the network interface leaves, but at least half of the link.
// - Responses under `overflow` are always booked, because their bookings show within milliseconds that the link is full.
// - Others are booked only while the interface is busy, and only if the operator has stated the bandwidth. Where the
//   interface itself is the limit, the queue is in the kernel, which usually lets small flows go first.
// - HTTP threads share the state without locks. If two book in the same instant, one part counts as other traffic.

/** Largest response that never waits, bytes. */
const SMALL_BYTES = 64 * 1024;
/** Smallest part that is booked, and largest response that is never redirected, bytes. It is one TLS record. */
export const PART_BYTES_MIN = 16 * 1024;
/** Time that one part should take, ms. */
const PART_MS = 2;
/** A part is sent this much before its time, so that late timers leave no gaps, ms. */
const EARLY_MS = 10;
/** Share of the link up to which large responses fill it, and the least that they get. */
const PACED = { most: 0.95, least: 0.5 };
/** Share of the link that responses under `overflow` may use before it counts as full, whatever else it carries. */
const KEPT_LEAST = 0.05;
/** The link is full if the bookings are this far ahead of a link that is filled only to `FILL`, ms. */
const FULL_MS = 200;
/** Use of the interface from which it counts as busy, and for how long, ms. */
const BUSY = { share: 0.6, ms: 10_000 };

/** Places in the shared state. Rates are bytes per ms, and zero while the bandwidth is unknown. */
const [PACED_RATE, FILL_RATE, IS_BUSY, FREE_AT, FILLED_UNTIL, BOOKED_BYTES] = [0, 1, 2, 8, 9, 10];
const STATE_BYTES = 16 * Float64Array.BYTES_PER_ELEMENT;

export interface UplinkSample {
  /** Bytes per second: as the operator has stated them, and as the interface does. */
  readonly stated: number | undefined;
  readonly speed?: number | undefined;
  /** Bytes that the interface has sent since the previous sample, if it tells. */
  readonly sentBytes?: number;
}

/** The schedule of a PoP's link to its clients. Times are monotonic ms. */
export class Uplink {
  readonly memory: SharedArrayBuffer;
  readonly #state: Float64Array;
  readonly #offsetMs: number;
  #sampledAt = Number.NEGATIVE_INFINITY;
  #busyUntil = Number.NEGATIVE_INFINITY;
  /** Traffic that was not booked, bytes per ms. It is negative if booked bytes take another way, or are never read. */
  #otherRate = 0;

  /** An HTTP thread passes the `memory` of the main thread, and by how much that one's clock is ahead of its own. */
  constructor(memory = new SharedArrayBuffer(STATE_BYTES), offsetMs = 0) {
    this.memory = memory;
    this.#state = new Float64Array(memory);
    this.#offsetMs = offsetMs;
  }

  get isKnown(): boolean {
    return this.#get(PACED_RATE) > 0;
  }

  /** The most bytes that one booking should have. */
  get partBytes(): number {
    const records = Math.ceil((PART_MS * this.#get(PACED_RATE)) / PART_BYTES_MIN);
    return Math.min(PIECE_BYTES, records * PART_BYTES_MIN);
  }

  /** Whether a response of this size must book its parts. */
  paces(size: number, mayOverflow = false): boolean {
    return mayOverflow ? size > PART_BYTES_MIN && this.isKnown : size > SMALL_BYTES && this.#get(IS_BUSY) > 0;
  }

  /** Whether so many bytes could be sent at once. */
  hasRoom(bytes: number, now: number): boolean {
    return bytes <= this.partBytes && this.#get(FREE_AT) <= now + this.#offsetMs + EARLY_MS;
  }

  /** Whether further large responses should go to another PoP. */
  isFull(now: number): boolean {
    return this.#get(FILLED_UNTIL) > now + this.#offsetMs + FULL_MS;
  }

  /** Books the link for a part of a response that it `paces`. Returns how long the part must wait, ms. */
  book(bytes: number, ownNow: number): number {
    const now = ownNow + this.#offsetMs;
    const startAt = Math.max(now, this.#get(FREE_AT));
    const freeAt = startAt + bytes / this.#get(PACED_RATE);
    const filledUntil = Math.max(now, this.#get(FILLED_UNTIL)) + bytes / this.#get(FILL_RATE);
    this.#state[FREE_AT] = freeAt;
    // A long overload must not be remembered after its end.
    this.#state[FILLED_UNTIL] = Math.min(filledUntil, freeAt + 2 * FULL_MS);
    this.#state[BOOKED_BYTES] = this.#get(BOOKED_BYTES) + bytes;
    return Math.max(0, startAt - now - EARLY_MS);
  }

  /** Adapts the rates to the traffic of the interface. The main thread calls this at regular intervals. */
  sample({ stated, speed, sentBytes }: UplinkSample, now: number): void {
    const capacity = (stated ?? speed ?? 0) / 1_000;
    const elapsedMs = Math.max(1, now - this.#sampledAt);
    this.#sampledAt = now;
    if (capacity === 0) return;
    if (sentBytes !== undefined) {
      this.#otherRate += ((sentBytes - this.#get(BOOKED_BYTES)) / elapsedMs - this.#otherRate) / 2;
      if (stated && sentBytes / elapsedMs >= BUSY.share * capacity) this.#busyUntil = now + BUSY.ms;
    }
    this.#state[BOOKED_BYTES] = 0;
    this.#state[FILL_RATE] = Math.max(KEPT_LEAST * capacity, FILL * capacity - this.#otherRate);
    this.#state[PACED_RATE] = Math.max(PACED.least * capacity, PACED.most * capacity - this.#otherRate);
    this.#state[IS_BUSY] = Number(now < this.#busyUntil);
  }

  #get(place: number): number {
    return this.#state[place] ?? 0;
  }
}
