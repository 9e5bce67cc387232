import { lasts } from '../core/clock-steps.ts';
import type { Key16 } from '../core/ids.ts';
import { MAX_BODY_BYTES } from '../core/ports/entries.ts';

// A new file has no history, and the requests at other PoPs arrive only with their next summaries. By its first request
// alone, a large one is the least useful of a full store. A clip that goes viral would be evicted between its first two
// viewers, and a parent would fetch it again for each child.
//
// So the newest large responses stay for a while, like those in the window of W-TinyLFU. Small ones need no such rule,
// because the evictor reaches them only when their segment is the oldest.

/** Time within which the counts show the demand for a file, even if its requests are minutes apart, demand ms. */
const PROBATION_MS = 3_600_000;
const STORAGE_SHARE = 1 / 16;
const FILES_MAX = 16_384;

export class Probation {
  readonly #bytesMax: number;
  /** The oldest first. */
  readonly #files = new Map<Key16, { readonly size: number; readonly until: number }>();
  #bytes = 0;

  constructor(budgetBytes: number) {
    this.#bytesMax = STORAGE_SHARE * budgetBytes;
  }

  add(key16: Key16, size: number, now: number): void {
    if (size <= MAX_BODY_BYTES || size > this.#bytesMax || this.has(key16, now)) return;
    this.#bytes += size;
    for (const [oldest, file] of this.#files) {
      if (
        lasts(file.until, PROBATION_MS, now) &&
        this.#bytes <= this.#bytesMax &&
        this.#files.size < FILES_MAX
      )
        break;
      this.#remove(oldest);
    }
    this.#remove(key16);
    this.#files.set(key16, { size, until: now + PROBATION_MS });
  }

  has(key16: Key16, now: number): boolean {
    return lasts(this.#files.get(key16)?.until ?? Number.NEGATIVE_INFINITY, PROBATION_MS, now);
  }

  #remove(key16: Key16): void {
    this.#bytes -= this.#files.get(key16)?.size ?? 0;
    this.#files.delete(key16);
  }
}
