import { SLICE_BYTES } from '../../../protocol/core/slices.ts';
import type { Purpose } from '../fills/purposes.ts';
import type { UrlRecord } from '../fills/url-records.ts';
import { growingSizeOf, isPassed, isUnlocked } from '../fills/url-records.ts';

/** A shared request that the store cannot answer, and what its earlier attempts have shown. */
export interface MissedRequest {
  readonly method: string;
  /** `past-end` reaches beyond the known size of the file. */
  readonly range: 'none' | 'some' | 'past-end';
  /** If-Range does not count: it belongs to the range, and an origin evaluates it after a validator of the store. */
  readonly isConditional: boolean;
  /** See `unknownPartOf`. */
  readonly unknownPart: string;
  /** Whether it has lost its cookies, so that only a storable response is of use. */
  readonly isStripped: boolean;
  /** The stored response that it may revalidate. */
  readonly stale:
    | {
        /** Last-Modified does not show a change within its second. */
        readonly showsEachChange: boolean;
        /** Whether the request is in effect a miss, although the response has a validator. */
        readonly isSpent: boolean;
      }
    | undefined;
  /** Whether a shared fill has had no response for it. */
  readonly needsOwn: boolean;
  /** Whether it could not be passed on, because this PoP has no way to the origin. */
  readonly isCutOff: boolean;
  /** Whether other PoPs have had their chance. */
  readonly hasAskedPeers: boolean;
}

/** How the next attempt fills the cache. */
export interface MissPlan {
  readonly purpose: Extract<Purpose, 'client' | 'range' | 'growth' | 'resolution'>;
  /** Whether the request may wait for another one, and others for it. */
  readonly collapses: boolean;
  /** Whether a holder or a parent may answer. Their times decide if one does (`protocol/placement/parents.ts`). */
  readonly asksPeers: boolean;
  /** Whether the origin gets the validator of the stored response. */
  readonly revalidates: boolean;
  /** Whether the origin gets the client's own range and conditions. It may answer only once. */
  readonly isNarrowed: boolean;
}

/** Plans one attempt. `proxy` passes the request on as it came, without a fill. `now` is monotonic ms. */
export function planMiss(request: MissedRequest, record: UrlRecord, now: number): MissPlan | 'proxy' {
  const { method, range, isConditional, unknownPart, isStripped, stale } = request;
  const mayProxy = (isConditional || range !== 'none') && !stale && !request.isCutOff;
  if (mayProxy && isPassed(record, unknownPart, now)) return 'proxy';
  const whole: MissPlan = {
    purpose: 'client',
    collapses: !request.needsOwn && !isUnlocked(record, unknownPart),
    asksPeers: mayAskPeers(request, record, now),
    revalidates: stale !== undefined,
    isNarrowed: false,
  };
  if (method === 'HEAD') return { ...whole, purpose: 'resolution' };
  if (range === 'past-end') {
    const revalidates = whole.revalidates && !isConditional && stale?.showsEachChange === true;
    return { ...whole, purpose: 'growth', revalidates, isNarrowed: true };
  }
  if (whole.revalidates) return whole;
  if (range === 'some') {
    if (takesWhole(record, now)) return whole;
    return {
      ...whole,
      purpose: 'range',
      collapses: whole.collapses && record.unsliced !== 'pass',
      isNarrowed: true,
    };
  }
  // Remove conditions only to get a response for the store, because a poll may use them as its position.
  const isForStore = isStripped || !isUnlocked(record, '');
  return isConditional && !isForStore ? { ...whole, collapses: false, isNarrowed: true } : whole;
}

function mayAskPeers(request: MissedRequest, record: UrlRecord, now: number): boolean {
  if (request.needsOwn || request.hasAskedPeers || request.stale?.isSpent === false) return false;
  // Skip peers if the URL has just proved uncacheable or growing, because their replicas would be older.
  return (
    !growingSizeOf(record, now) && !isPassed(record, '', now) && !isPassed(record, request.unknownPart, now)
  );
}

/** Whether a range fetches all of a file that cannot be sliced. One that keeps growing would be fetched again and again. */
function takesWhole(record: UrlRecord, now: number): boolean {
  return record.unsliced === 'fetch' && (growingSizeOf(record, now) ?? 0) <= SLICE_BYTES;
}
