import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { key16Of } from '../../../protocol/core/ids.ts';
import { effectiveRulesOf } from '../../../protocol/sites/effective-rules.ts';
import { canonicalHost, hostName, requestedTarget } from '../../../protocol/sites/key.ts';
import { keyingOf } from '../../../protocol/sites/keying.ts';
import { SIGNATURE } from '../../../protocol/sites/signed-url.ts';
import type { Resolved } from './request.ts';

/** Maximum number of memoized request targets. */
const ALIASES_MAX = 16_384;
/** Long targets have a smaller table, so that clients cannot fill the memory with them. */
const LONG_ALIASES_MAX = 2_048;
const SHORT_LENGTH_MAX = 160;
/** Maximum length of a memoized host and target, characters. */
const ALIAS_LENGTH_MAX = 512;

export interface ResolverDeps {
  /** Returns the site of a host name (lower case, no port). The object stays the same until the charter changes. */
  readonly site: (host: string) => Site | undefined;
  /** Returns the site's host name if `host` is the DNS name of a resource (`<label>.r.<zone>`). */
  readonly hostOf?: (host: string) => string | undefined;
}

/** Finds the site, the rules and the cache key of a URL. */
export class Resolver {
  readonly #deps: ResolverDeps;
  readonly #aliases = new BoundedMap<string, Resolved>(ALIASES_MAX);
  readonly #longAliases = new BoundedMap<string, Resolved>(LONG_ALIASES_MAX);

  constructor(deps: ResolverDeps) {
    this.#deps = deps;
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
    const host = this.#deps.hostOf?.(requested) ?? requested;
    const name = hostName(host);
    const site = this.#deps.site(name);
    if (!site) throw new PresageError('HTTP_UNKNOWN_SITE', `no site is configured for ${host}`);
    const { key, path, spelled, verbatim, hasQuery, signed, isAmbiguous } = requestedTarget(
      host,
      alias.slice(targetAt),
      keyingOf(site),
    );
    const key16 = key16Of(key, site.secret);
    const effectiveRules = effectiveRulesOf(site, name, path);
    const resolved = {
      site,
      effectiveRules,
      host,
      name,
      key,
      key16,
      path,
      spelled,
      verbatim,
      hasQuery,
      signed,
      isAmbiguous: isAmbiguous || effectiveRules.isContested,
    };
    // Signed URLs differ for each client, so they would evict the targets that recur.
    if (alias.length <= ALIAS_LENGTH_MAX && !target.includes(SIGNATURE)) aliases.set(alias, resolved);
    return resolved;
  }

  /** Whether a result of `resolve` is still valid. A new charter version replaces the site objects. */
  isCurrent({ name, site }: Resolved): boolean {
    return this.#deps.site(name) === site;
  }
}
