import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { PresageError } from '../../../protocol/errors.ts';
import { key16Of } from '../../../protocol/ids.ts';
import type { Validity } from '../../../protocol/replica.ts';
import { canonicalHost, canonicalTarget, hostName } from '../../../protocol/sites/key.ts';
import { SIGNATURE } from '../../../protocol/sites/signed-url.ts';
import type { EdgeRequest, Resolved } from '../admission/request.ts';
import { INVALID } from '../semantics/directives.ts';
import type { RequestLines } from '../semantics/vary.ts';
import type { HitContext } from './context.ts';
import type { Aged, StoredResponse } from './stored-response.ts';

/** Maximum number of memoized request targets. */
const ALIASES_MAX = 16_384;
/** Long targets have a smaller table, so that clients cannot fill the memory with them. */
const LONG_ALIASES_MAX = 2_048;
const SHORT_LENGTH_MAX = 160;
/** Maximum length of a memoized host and target, characters. */
const ALIAS_LENGTH_MAX = 512;

/** A stored response that matches a request. */
export interface Selected {
  readonly stored: StoredResponse;
  readonly validity: Validity;
}

/** Finds the site, cache key and stored response for a request. */
export class Lookup {
  readonly #context: HitContext;
  readonly #aliases = new BoundedMap<string, Resolved>(ALIASES_MAX);
  readonly #longAliases = new BoundedMap<string, Resolved>(LONG_ALIASES_MAX);

  constructor(context: HitContext) {
    this.#context = context;
  }

  /** Throws `HTTP_MALFORMED`, `HTTP_TOO_LARGE` or `HTTP_UNKNOWN_SITE`. */
  resolve(authority: string, target: string, secure = false): Resolved {
    const alias = `${secure ? 's' : 'p'}${authority}\n${target}`;
    const aliases = alias.length > SHORT_LENGTH_MAX ? this.#longAliases : this.#aliases;
    const known = aliases.get(alias);
    if (known && this.isCurrent(known)) return known;
    // The arguments may be substrings that keep a whole request head in memory. The alias is a copy.
    const targetAt = alias.length - target.length;
    const requested = canonicalHost(alias.slice(1, targetAt - 1), secure ? 443 : 80);
    const host = this.#context.deps.hostOf?.(requested) ?? requested;
    const name = hostName(host);
    const site = this.#context.deps.site(name);
    if (!site) throw new PresageError('HTTP_UNKNOWN_SITE', `no site is configured for ${host}`);
    const { key, path, spelled, verbatim, hasQuery, signed } = canonicalTarget(
      host,
      alias.slice(targetAt),
      site.normalise,
    );
    const key16 = key16Of(key, site.secret);
    const resolved = { site, host, name, key, key16, path, spelled, verbatim, hasQuery, signed };
    // Signed URLs differ for each client, so they would evict the targets that recur.
    if (alias.length <= ALIAS_LENGTH_MAX && !target.includes(SIGNATURE)) aliases.set(alias, resolved);
    return resolved;
  }

  /** Whether a result of `resolve` is still valid. A new charter version replaces the site objects. */
  isCurrent({ name, site }: Resolved): boolean {
    return this.#context.deps.site(name) === site;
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
    const { index } = this.#context.deps;
    let best: Selected | undefined;
    for (const replica of replicas) {
      const stored = this.#context.stored(replica, resolved.site);
      if ((best && !isPreferred(stored, best.stored)) || !stored.selectedBy(lines)) continue;
      const validity = index.validity(replica);
      if (validity === 'gone') continue;
      best = { stored, validity };
    }
    return best;
  }

  /**
   * Returns a fresh response that is stored under an equivalent URL (No-Vary-Search). Purges of either URL apply to it.
   */
  selectEquivalent({ key, key16, site }: Resolved, lines: RequestLines, now: number): Selected | undefined {
    const { equivalentUrls, deps } = this.#context;
    if (equivalentUrls.empty) return undefined;
    for (const candidate of equivalentUrls.of(key, key16)) {
      for (const replica of deps.index.get(candidate.key16)) {
        const stored = this.#context.stored(replica, site);
        if (stored.variance?.id !== candidate.variance.id || !stored.fresh(now) || !stored.selectedBy(lines))
          continue;
        // Missing slices must be requested under the URL of their head.
        if (stored.file || deps.index.validity(replica) !== 'valid') continue;
        if (deps.index.validity({ ...replica, key, key16 }) === 'valid') return { stored, validity: 'valid' };
      }
    }
    return undefined;
  }
}

/** Prefers a response for the particulars of the request to a common one with another body, and otherwise the newer one. */
function isPreferred(stored: StoredResponse, other: StoredResponse): boolean {
  if (stored.isParticular !== other.isParticular && stored.bodyId !== other.bodyId)
    return stored.isParticular;
  return stored.replica.receivedAt > other.replica.receivedAt;
}

/** How a stored response may be reused for a request. */
export type Reuse = 'fresh' | 'while-revalidating' | 'revalidate';

/** Decides whether a selected response can be served without revalidation (RFC 9111 §4). */
export function reuseOf(
  { stored, validity }: { readonly stored: Aged; readonly validity: Validity },
  { directives }: Pick<EdgeRequest, 'directives'>,
  now: number,
): Reuse {
  if (validity === 'stale') return 'revalidate';
  const age = Math.max(0, now - stored.bornAt);
  const staleness = age - stored.lifetimeMs;
  if (!directives.empty) {
    if (directives.unqualified('no-cache')) return 'revalidate';
    const maxAge = directives.seconds('max-age');
    if (maxAge === INVALID || (maxAge !== undefined && age > maxAge * 1000)) return 'revalidate';
    const minFresh = directives.seconds('min-fresh');
    if (typeof minFresh === 'number' && -staleness < minFresh * 1000) return 'revalidate';
    if (directives.has('max-stale') && staleness >= 0 && !stored.limits.forbidden) {
      const limit = directives.seconds('max-stale');
      if (directives.unqualified('max-stale') || (typeof limit === 'number' && staleness <= limit * 1000))
        return 'fresh';
    }
  }
  if (staleness < 0) return 'fresh';
  // Not `<=`: without stale-while-revalidate, a response must be revalidated from the millisecond it expires.
  return staleness < stored.limits.whileRevalidate * 1000 ? 'while-revalidating' : 'revalidate';
}
