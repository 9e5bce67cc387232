import type { Limit } from '../../../protocol/core/ports/metrics.ts';
import type { Permit } from '../admission/quotas.ts';
import type { HttpResponse } from '../messages/messages.ts';

/** Stalled responses that are never aborted, because so few cannot be the cause of a lack of memory. */
const TOLERATED = 16;
/** Share of the other stalled responses that one call aborts. */
const ABORTED_SHARE = 1 / 4;

/**
 * Aborts some of the responses that wait for their clients, starting with the networks that have the most. Rejecting
 * new requests does not free their buffers.
 */
export function abortStalled(
  inProgress: Iterable<{ readonly response: HttpResponse; readonly permit: Permit }>,
  limit: Limit,
): void {
  const stalled = [...inProgress].filter(({ response }) => response.writableNeedDrain && !response.destroyed);
  const byNetwork = Map.groupBy(stalled, ({ permit }) => permit.network);
  const aborted = [...byNetwork.values()]
    .flatMap((own) => own.map(({ response }, rank) => ({ response, rank })))
    .sort((a, b) => b.rank - a.rank)
    .slice(0, Math.ceil(ABORTED_SHARE * Math.max(0, stalled.length - TOLERATED)));
  for (const { response } of aborted) {
    limit.reject();
    response.destroy();
  }
}
