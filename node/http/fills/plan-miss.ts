import { SLICE_BYTES } from '../../../protocol/core/slices.ts';
import type { Purpose } from './purposes.ts';
import type { Way } from './stripping.ts';
import { growingSizeOf, isHitForMiss, isPassed, type UrlRecord } from './url-records.ts';

/** Maximum number of fills that a request tries before it is proxied. */
const ATTEMPTS_MAX = 3;

/** A request that the store cannot answer, and what its earlier attempts have shown. */
export interface MissedRequest {
  readonly method: string;
  /** `past-end` reaches beyond the known size of the file. */
  readonly range: 'none' | 'some' | 'past-end';
  readonly isConditional: boolean;
  readonly hasAuthorization: boolean;
  readonly hasNoStore: boolean;
  /** See `unknownPartOf`. */
  readonly unknownPart: string;
  readonly way: Way;
  /** The stored response that it selects. Last-Modified does not show a change within its second. */
  readonly stale: { readonly lifetimeMs: number; readonly showsEachChange: boolean } | undefined;
  /** Whether similar URLs had no reusable responses. */
  readonly resemblesPersonal: boolean;
  readonly attempts: number;
  /** Whether a shared fill was too slow or too old for it. */
  readonly needsOwn: boolean;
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
  const { method, range, isConditional, unknownPart, way, stale, attempts } = request;
  if (attempts >= ATTEMPTS_MAX) return 'proxy';
  if ((isConditional || range !== 'none') && !stale && isPassed(record, unknownPart, now)) return 'proxy';
  const whole: MissPlan = {
    purpose: 'client',
    collapses: mayCollapse(request, record, now),
    asksPeers: mayAskPeers(request, record, now),
    revalidates: mayRevalidate(request),
    isNarrowed: false,
  };
  if (method === 'HEAD') return { ...whole, purpose: 'resolution' };
  if (range === 'past-end') {
    const revalidates = whole.revalidates && !isConditional && stale?.showsEachChange === true;
    return { ...whole, purpose: 'growth', revalidates, isNarrowed: true };
  }
  if (whole.revalidates) return whole;
  if (range === 'some') {
    if (takesWhole(request, record, now)) return whole;
    return {
      ...whole,
      purpose: 'range',
      collapses: whole.collapses && record.unsliced !== 'pass',
      isNarrowed: true,
    };
  }
  // Conditions are removed only to get a response for the store. A poll may use them as its position.
  const isForStore = typeof way === 'object' || (way === 'keyed' && !isHitForMiss(record, '', now));
  return isConditional && !isForStore ? { ...whole, collapses: false, isNarrowed: true } : whole;
}

/** Whether the origin gets the cookies and parameters that keep a response from the store. */
export const isAsItCame = (way: Way): boolean => way === 'unchanged' || way === 'alone';

const isForItself = ({ hasAuthorization, hasNoStore }: MissedRequest): boolean =>
  hasAuthorization || hasNoStore;

function mayCollapse(request: MissedRequest, record: UrlRecord, now: number): boolean {
  if (isForItself(request) || request.needsOwn || request.way === 'alone') return false;
  return !request.resemblesPersonal && !isHitForMiss(record, request.unknownPart, now);
}

function mayAskPeers(request: MissedRequest, record: UrlRecord, now: number): boolean {
  if (isForItself(request) || request.needsOwn || request.hasAskedPeers || request.stale) return false;
  // Their replicas would be older than what this PoP has just seen.
  return (
    !growingSizeOf(record, now) && !isPassed(record, '', now) && !isPassed(record, request.unknownPart, now)
  );
}

/** A 304 does not prove that this client would get the body that another one has got. */
function mayRevalidate({ stale, way, hasAuthorization }: MissedRequest): boolean {
  if (!stale || isAsItCame(way) || (typeof way === 'object' && way.expected)) return false;
  return !hasAuthorization || stale.lifetimeMs > 0;
}

/** Whether a range fetches all of a file that cannot be sliced. One that keeps growing would be fetched again and again. */
function takesWhole(request: MissedRequest, record: UrlRecord, now: number): boolean {
  if (record.unsliced !== 'fetch' || isForItself(request) || isAsItCame(request.way)) return false;
  return (growingSizeOf(record, now) ?? 0) <= SLICE_BYTES;
}
