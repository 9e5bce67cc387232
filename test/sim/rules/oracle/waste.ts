import type { Arrival } from '../history.ts';
import { type Evidence, type Finding, isMarked, TRAVEL_MS } from './evidence.ts';
import { rangeOf, unknownHeadersOf, varyOf } from './http.ts';

/** Size above which a small read must not cause a larger one, bytes. */
const HUGE_BYTES = 16 << 20;
const HEAD_BYTES = 32 << 10;

/** Presage fetches no variant that clients do not select, and no slice of a huge file for a single read. */
export function* wastedRequests(evidence: Evidence): Iterable<Finding> {
  for (const arrival of evidence.history.arrivals) {
    if (isUselessVariant(arrival, evidence))
      yield { what: 'Presage prefetched a variant that no client selects', arrival };
    if (isUselessSlice(arrival, evidence))
      yield { what: 'Presage fetched a part of a huge file that at most one client had read', arrival };
  }
}

function isUselessVariant(arrival: Arrival, evidence: Evidence): boolean {
  const { resource, request, response, pop, sentAt } = arrival;
  if (!response || !varyOf(response).includes('accept')) return false;
  if (evidence.causeOf(arrival) || evidence.arrivalsFor(resource)[0] !== arrival) return false;
  const seen = evidence.history.exchanges.filter(
    (one) =>
      one.pop === pop &&
      one.endedAt + TRAVEL_MS < sentAt &&
      one.resource.kind === resource?.kind &&
      one.received?.headers.get('vary') === response.headers.vary &&
      unknownHeadersOf(one.request).length === 0,
  );
  return seen.length > 0 && seen.every((one) => one.request.headers.accept !== request.headers.accept);
}

function isUselessSlice(arrival: Arrival, evidence: Evidence): boolean {
  const { resource, request, response, sentAt } = arrival;
  if (!response || response.body.length <= HUGE_BYTES || request.method === 'HEAD') return false;
  if (request.headers.range === evidence.causeOf(arrival)?.request.headers.range) return false;
  const { start, end } = rangeOf(request) ?? { start: 0, end: Number.POSITIVE_INFINITY };
  // Every reader needs the head of the file.
  if (end <= HEAD_BYTES) return false;
  // A PoP that the origin has just failed asks for a slice, because only that could come through a parent.
  const last = evidence.history.arrivals.findLast(
    (one) => one.pop === arrival.pop && one.request.host === request.host && one.answeredAt <= sentAt,
  );
  if (last && !last.response) return false;
  const reads = evidence.exchangesFor(resource).filter((one) => {
    const read = rangeOf(one.request);
    return one.startedAt <= sentAt && read && read.start < end && start < read.end;
  });
  // One read may be enough for a forecast, and so for a copy.
  return reads.length < (isMarked(arrival) ? 1 : 2);
}
