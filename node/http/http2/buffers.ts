import type { Limit } from '../../../protocol/core/ports/metrics.ts';

/** The memory for upload windows and unsent hits that the connections of a thread share. Each has a minimum without it. */
export class Buffers {
  readonly #limit: Limit;
  #bytes = 0;

  constructor(limit: Limit) {
    this.#limit = limit;
  }

  get freeBytes(): number {
    return Math.max(0, this.#limit.max - this.#bytes);
  }

  /** A negative number releases bytes. */
  add(bytes: number): void {
    if (this.freeBytes > 0 && bytes >= this.freeBytes) this.#limit.reject();
    this.#bytes += bytes;
    this.#limit.record(this.#bytes);
  }
}
