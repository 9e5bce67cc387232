import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { PresageError } from '../../../protocol/errors.ts';
import { key16Of } from '../../../protocol/ids.ts';
import type { Validity } from '../../../protocol/replica.ts';
import { canonicalHost, canonicalTarget, hostName } from '../../../protocol/sites/key.ts';
import { SIGNATURE } from '../../../protocol/sites/signed-url.ts';
import { INVALID } from '../caching/directives.ts';
import type { RequestLines } from '../caching/vary.ts';
import type { EdgeContext } from './context.ts';
import type { EdgeRequest, Resolved } from './request.ts';
import type { StoredResponse } from './stored-response.ts';

/** Request targets whose key is remembered. */
const ALIASES_MAX = 16_384;
/** Longer targets are worked out each time, so that the memory of the aliases stays small. */
const ALIAS_LENGTH_MAX = 512;

/** A stored response that fits a request. */
export interface Selected {
  readonly stored: StoredResponse;
  readonly standing: Validity;
}

/** From a request to its site, key and stored response. */
export class Lookup {
  readonly #context: EdgeContext;
  readonly #aliases = new BoundedMap<string, Resolved>(ALIASES_MAX);

  constructor(context: EdgeContext) {
    this.#context = context;
  }

  /** Throws `HTTP_MALFORMED`, `HTTP_TOO_LARGE` or `HTTP_UNKNOWN_SITE`. */
  resolve(authority: string, target: string, secure = false): Resolved {
    const alias = `${secure ? 's' : 'p'}${authority}\n${target}`;
    const known = this.#aliases.get(alias);
    if (known && this.isCurrent(known)) return known;
    const requested = canonicalHost(authority, secure ? 443 : 80);
    const host = this.#context.deps.hostOf?.(requested) ?? requested;
    const name = hostName(host);
    const site = this.#context.deps.site(name);
    if (!site) throw new PresageError('HTTP_UNKNOWN_SITE', `No site is configured for ${host}`);
    const { path, key, hasQuery, signed } = canonicalTarget(host, target, site.normalise);
    const resolved = { site, host, name, key, key16: key16Of(key, site.secret), path, hasQuery, signed };
    // Each client's signed URL is another: remembering them would push out those that come again.
    if (alias.length <= ALIAS_LENGTH_MAX && !target.includes(SIGNATURE)) this.#aliases.set(alias, resolved);
    return resolved;
  }

  /** A new edition of the charter brings new site objects; what was resolved under an old one is worked out anew. */
  isCurrent({ name, site }: Resolved): boolean {
    return this.#context.deps.site(name) === site;
  }

  /**
   * The newest response that the request selects (RFC 9111 §4.1), unless it may never be served again. By default, only
   * those in memory are considered.
   */
  select(
    resolved: Resolved,
    lines: RequestLines,
    replicas = this.#context.deps.index.get(resolved.key16),
  ): Selected | undefined {
    const { index } = this.#context.deps;
    let best: Selected | undefined;
    for (const replica of replicas) {
      if (best && best.stored.replica.receivedAt >= replica.receivedAt) continue;
      const stored = this.#context.stored(replica, resolved.site.private);
      if (!stored.selectedBy(lines)) continue;
      const standing = index.validity(replica);
      if (standing === 'gone') continue;
      best = { stored, standing };
    }
    return best;
  }

  /**
   * A fresh stored response of another URL that stands for this one, as its No-Vary-Search says. What was ever purged
   * by this URL itself is not answered from others.
   */
  selectEquivalent({ key, key16, site }: Resolved, lines: RequestLines, now: number): Selected | undefined {
    const { equivalentUrls, deps } = this.#context;
    if (equivalentUrls.empty) return undefined;
    for (const candidate of equivalentUrls.of(key, key16)) {
      for (const replica of deps.index.get(candidate.key16)) {
        const stored = this.#context.stored(replica, site.private);
        if (stored.variance?.id !== candidate.variance.id || !stored.fresh(now) || !stored.selectedBy(lines))
          continue;
        if (deps.index.validity(replica) !== 'valid') continue;
        if (deps.index.validity({ ...replica, key, key16 }) === 'valid') return { stored, standing: 'valid' };
      }
    }
    return undefined;
  }
}

/** What a stored response may do for a request now. */
export type Reuse = 'fresh' | 'while-revalidating' | 'revalidate';

/** When a response was made, demand ms, and how long it may be used. */
export type Aged = Pick<StoredResponse, 'bornAt' | 'lifetimeMs' | 'limits'>;

/** RFC 9111 §4: whether a selected response answers the request as it is. */
export function reuseOf(
  { stored, standing }: { readonly stored: Aged; readonly standing: Validity },
  { directives }: Pick<EdgeRequest, 'directives'>,
  now: number,
): Reuse {
  if (standing === 'stale') return 'revalidate';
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
  // In the very millisecond in which it becomes stale, one without leave to be used stale is not used either.
  return staleness < stored.limits.whileRevalidate * 1000 ? 'while-revalidating' : 'revalidate';
}
