import type { Clock } from '../../core/ports/clock.ts';
import { sleep } from '../../core/ports/waiting.ts';
import { NOTICES_PROTOCOL } from './messages.ts';

/** Most requests in flight. The other calls that the stream to a peer allows stay free for other notices. */
const WINDOW_MAX = NOTICES_PROTOCOL.concurrency - 2;
/** Part of the round trip for which one more request is in flight, so that it travels instead of queueing, ms. */
const MS_PER_REQUEST = 25;
/** Wait for a free place in the window, real ms. It halves each time that it ends, so a silent peer delays little. */
const MAX_WAIT_MS = { first: 1_000, least: 10 };
/** Time for which a request must wait for its peers to set the pace, real ms. */
export const TURN_WAIT_MS = 2 * MAX_WAIT_MS.first;

/**
 * Issues many requests as fast as the peers acknowledge them, so that no queue builds up in front of other notices.
 * `roundTripMs` is that of the farthest peer.
 */
export async function inTurns<Request extends object, Result>(
  requests: Iterable<Request>,
  issue: (request: Request, isLast: boolean) => Promise<Result>,
  roundTripMs: number,
  clock: Clock,
): Promise<Result[]> {
  const window = Math.min(WINDOW_MAX, 1 + Math.floor(roundTripMs / MS_PER_REQUEST));
  const issued: Promise<Result>[] = [];
  let maxWaitMs = MAX_WAIT_MS.first;
  let next: Request | undefined;
  for (const following of requests) {
    if (next) {
      const result = issue(next, false);
      // Prevent an unhandled rejection if this request fails while the loop waits for another one.
      result.catch(() => undefined);
      issued.push(result);
    }
    next = following;
    const oldest = issued.at(-window);
    const isLate =
      oldest && (await Promise.race([oldest.then(() => false), sleep(clock, maxWaitMs).then(() => true)]));
    if (isLate) maxWaitMs = Math.max(MAX_WAIT_MS.least, maxWaitMs / 2);
  }
  return Promise.all(next ? [...issued, issue(next, true)] : []);
}
