import { type FetchSource, FIRST_WINDOW_BYTES, fetchMs } from '../../../protocol/placement/miss-cost.ts';

/** What Linux adds to a round trip for the retransmission timeout, s. */
const TIMEOUT_MIN_S = 0.2;

/**
 * The congestion window of each cache's last connection to the origin. It grows with a body, and halves for each
 * retransmission timeout without data (RFC 2861), so a busy cache skips some round trips of slow start.
 */
export class OriginWindows {
  readonly #last = new Map<
    number,
    { readonly window: number; readonly bytes: number; readonly idleSince: number }
  >();

  /** Records a fetch that starts at the time `at`, s. Returns its duration, ms. If it `continues` the last one, `size` is that of both. */
  fetch(pop: number, origin: FetchSource, size: number, at: number, continues = false): number {
    const last = this.#last.get(pop);
    const { bytes = 0, idleSince = at } = last ?? {};
    const halvings = Math.floor((at - idleSince) / (TIMEOUT_MIN_S + origin.roundTripMs / 1000));
    // A connection that is still busy cannot be used.
    const left = Math.max(FIRST_WINDOW_BYTES.origin, halvings < 0 ? 0 : bytes / 2 ** halvings);
    const window = continues && last ? last.window : left;
    const ms = fetchMs({ ...origin, window }, size);
    this.#last.set(pop, {
      window,
      bytes: size > window / 2 ? window + size : window,
      idleSince: at + ms / 1000,
    });
    return ms;
  }
}
