import type { EdgeRequest, Resolved } from '../admission/request.ts';
import { INVALID } from '../semantics/directives.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { EdgeContext, HitContext } from './context.ts';
import { type Aged, isFromFuture, type StoredResponse, type StoredValidity } from './stored-response.ts';

/** A stored response that matches a request. */
export interface Selected {
  readonly stored: StoredResponse;
  readonly validity: StoredValidity;
}

/** Finds the stored response for a request. */
export class Lookup {
  readonly #context: HitContext;

  constructor(context: HitContext) {
    this.#context = context;
  }

  /**
   * Returns the newest usable response that matches the request (RFC 9111 §4.1). By default, considers only replicas in
   * memory.
   */
  select(
    resolved: Resolved,
    lines: RequestLines,
    replicas = this.#context.deps.index.get(resolved.key16),
  ): Selected | undefined {
    const { index, demand } = this.#context.deps;
    let best: Selected | undefined;
    for (const replica of replicas) {
      const stored = this.#context.stored(replica, resolved.site);
      if ((best && !isPreferred(stored, best.stored)) || !stored.selectedBy(lines)) continue;
      const validity = stored.validity(index);
      if (validity === 'gone') continue;
      best = { stored, validity };
    }
    const isForeign =
      best?.validity === 'valid' && best.stored.cachedFor && best.stored.isForeignTo(lines, demand.now());
    return best && isForeign ? { ...best, validity: 'foreign' } : best;
  }
}

/**
 * Prefers a response for the particulars of the request to a common one with another body, or to a cleared one, which
 * the request could not revalidate. Otherwise prefers the newer one.
 */
function isPreferred(stored: StoredResponse, other: StoredResponse): boolean {
  if (
    stored.isParticular !== other.isParticular &&
    (stored.bodyId !== other.bodyId || stored.clearance !== other.clearance)
  )
    return stored.isParticular;
  // No outsider can confirm a particular one, so each further client would revalidate it.
  const [particular, common] = stored.isParticular ? [stored, other] : [other, stored];
  if (particular.isParticular && particular.cachedFor && !common.isParticular) return stored === common;
  return stored.replica.receivedAt > other.replica.receivedAt;
}

/** Returns the unpurged response for a request: the `known` one, unless a better one has arrived from a peer since. */
export function heldAfterFailure(
  context: EdgeContext,
  resolved: Resolved,
  lines: RequestLines,
  known: StoredResponse | undefined,
): StoredResponse | undefined {
  if (context.stalePolicy.allows(known, lines)) return known;
  const candidates = [new Lookup(context).select(resolved, lines)?.stored, known];
  return candidates.find((one) => one && context.deps.index.validity(one.replica) === 'valid');
}

/** How a stored response may be reused for a request. */
export type Reuse = 'fresh' | 'while-revalidating' | 'revalidate';

/** Decides whether a selected response can be served without revalidation (RFC 9111 §4). `max-stale` is ignored. */
export function reuseOf(
  { stored, validity }: { readonly stored: Aged; readonly validity: StoredValidity },
  { directives }: Pick<EdgeRequest, 'directives'>,
  now: number,
): Reuse {
  if (validity !== 'valid' || isFromFuture(stored, now)) return 'revalidate';
  const age = Math.max(0, now - stored.bornAt);
  const staleness = age - stored.lifetimeMs;
  if (!directives.empty) {
    if (directives.unqualified('no-cache')) return 'revalidate';
    const maxAge = directives.seconds('max-age');
    if (maxAge === INVALID || (maxAge !== undefined && age >= maxAge * 1000)) return 'revalidate';
    const minFresh = directives.seconds('min-fresh');
    if (typeof minFresh === 'number' && -staleness < minFresh * 1000) return 'revalidate';
  }
  if (staleness < 0) return 'fresh';
  // Not `<=`: without stale-while-revalidate, a response must be revalidated from the millisecond it expires.
  return staleness < stored.limits.whileRevalidate * 1000 ? 'while-revalidating' : 'revalidate';
}
