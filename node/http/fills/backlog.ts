import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import { declareLimit, type Limit, type Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { Memory } from '../../platform/memory.ts';
import { WINDOW_BYTES } from './streaming-body.ts';

/** Estimated memory of a fill without its body, bytes. */
const FILL_BYTES = 32 * 1024;
/** Memory for arriving bodies that is granted even if none is spare, bytes. */
const ARRIVING_BYTES_MIN = 8 * WINDOW_BYTES;
/** Assumed size of a body without Content-Length, bytes. */
const USUAL_BYTES = 256 * 1024;

/** Returns the memory of an arriving body at worst: its window, and the copy that is being written. */
const arrivingBytesOf = (length = USUAL_BYTES): number =>
  length > MAX_BODY_BYTES ? 2 * Math.min(length, WINDOW_BYTES) : 0;

/** Memory of responses on their way to the disk. Once their clients are served, nothing else limits them. */
export class Backlog {
  readonly #limit: Limit;
  readonly #memory: Memory;
  #bytes = 0;
  #arrivingBytes = 0;

  constructor(max: number, { metrics, memory }: { readonly metrics: Metrics; readonly memory: Memory }) {
    this.#limit = declareLimit(metrics, 'store.backlog', { max, used: () => this.#bytes });
    this.#memory = memory;
  }

  /** Whether arriving bodies may use up the spare memory. They take it only later, so a measurement would not show that. */
  get isCrowded(): boolean {
    return this.#arrivingBytes >= Math.max(ARRIVING_BYTES_MIN, this.#memory.spareBytes);
  }

  get isHalfFull(): boolean {
    return this.#bytes >= this.#limit.max / 2;
  }

  /** Whether another response may be stored. Counts a refusal. */
  accepts(length: number | undefined): boolean {
    const memory = this.#memory;
    const isCrowded = arrivingBytesOf(length) > 0 && this.isCrowded;
    if (this.#bytes >= this.#limit.max) this.#limit.reject();
    else if (memory.isExhausted || isCrowded) memory.limit.reject();
    else return true;
    return false;
  }

  /** Counts a body that begins to arrive, until `stored` resolves. */
  reserve(length: number | undefined, stored: Promise<unknown>): void {
    const bytes = arrivingBytesOf(length);
    this.#arrivingBytes += bytes;
    void stored.then(() => {
      this.#arrivingBytes -= bytes;
    });
  }

  /** Counts a complete response until `stored` resolves. */
  add(bodyBytes: number, stored: Promise<unknown>): void {
    const bytes = FILL_BYTES + Math.min(bodyBytes, WINDOW_BYTES);
    this.#bytes += bytes;
    void stored.then(() => {
      this.#bytes -= bytes;
    });
  }
}
