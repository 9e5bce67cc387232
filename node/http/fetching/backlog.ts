import { declareLimit, type Limit, type Metrics } from '../../../protocol/ports/metrics.ts';
import type { Memory } from '../../platform/memory.ts';
import { WINDOW_BYTES } from './streaming-body.ts';

/** Estimated memory of a fill without its body, bytes. */
const FILL_BYTES = 32 * 1024;

/** Memory of complete responses that wait for the disk. Their clients are served, so nothing else limits them. */
export class Backlog {
  readonly #limit: Limit;
  readonly #memory: Memory | undefined;
  #bytes = 0;

  constructor(max: number, { metrics, memory }: { readonly metrics: Metrics; readonly memory?: Memory }) {
    this.#limit = declareLimit(metrics, 'store.backlog', { max, used: () => this.#bytes });
    this.#memory = memory;
  }

  /** Whether another response may be stored. Counts a refusal. */
  accepts(): boolean {
    if (this.#bytes >= this.#limit.max) this.#limit.reject();
    else if (this.#memory?.isExhausted) this.#memory.limit.reject();
    else return true;
    return false;
  }

  /** Counts a response until `stored` resolves. */
  add(bodyBytes: number, stored: Promise<unknown>): void {
    const bytes = FILL_BYTES + Math.min(bodyBytes, WINDOW_BYTES);
    this.#bytes += bytes;
    void stored.then(() => {
      this.#bytes -= bytes;
    });
  }
}
