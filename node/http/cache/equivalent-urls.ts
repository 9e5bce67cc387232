import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import type { Key16, ResourceKey } from '../../../protocol/core/ids.ts';
import { type SearchVariance, significantQuery } from '../semantics/search-variance.ts';

/** Maximum number of paths with No-Vary-Search rules. */
const PATHS_MAX = 4_096;
/** Maximum number of rules per path. The oldest rule is evicted first. */
const RULES_MAX = 4;
/** Maximum number of indexed responses. */
const MEMBERS_MAX = 16_384;
/** Maximum length of a rule, characters. Longer rules are ignored. */
const RULE_MAX = 1_024;
/** Maximum length of an indexed key, characters, so that clients cannot exhaust memory. */
const KEY_MAX = 1_024;

/** A resource with an equivalent URL. The caller must check that its stored response still has this rule. */
export interface EquivalentUrl {
  readonly key16: Key16;
  readonly variance: SearchVariance;
}

/**
 * Index of stored responses that can serve other URLs, according to their No-Vary-Search header. The index lives in
 * memory; after a restart, it is rebuilt as responses are used.
 */
export class EquivalentUrls {
  readonly #rules = new BoundedMap<string, BoundedMap<string, SearchVariance>>(PATHS_MAX);
  /** Most recently indexed resource, by path, rule and significant query. */
  readonly #members = new BoundedMap<string, Key16>(MEMBERS_MAX);

  /** Whether the index is empty. It usually is, because few sites send No-Vary-Search. */
  get empty(): boolean {
    return this.#rules.size === 0;
  }

  /** Adds a stored response to the index. */
  note(key: ResourceKey, key16: Key16, variance: SearchVariance): void {
    if (key.length > KEY_MAX || variance.id.length > RULE_MAX) return;
    const [path, query] = splitQuery(key);
    const rules = this.#rules.get(path) ?? new BoundedMap<string, SearchVariance>(RULES_MAX);
    rules.set(variance.id, variance);
    this.#rules.set(path, rules);
    this.#members.set(`${path}\n${variance.id}\n${significantQuery(query, variance)}`, key16);
  }

  /** Returns the other resources whose URL is equivalent to `key`. */
  of(key: ResourceKey, key16: Key16): EquivalentUrl[] {
    const [path, query] = splitQuery(key);
    const rules = key.length > KEY_MAX ? undefined : this.#rules.get(path);
    const found: EquivalentUrl[] = [];
    for (const variance of rules?.values() ?? []) {
      const member = this.#members.get(`${path}\n${variance.id}\n${significantQuery(query, variance)}`);
      if (member !== undefined && member !== key16) found.push({ key16: member, variance });
    }
    return found;
  }
}

function splitQuery(key: ResourceKey): [path: string, query: string] {
  const mark = key.indexOf('?');
  return mark < 0 ? [key, ''] : [key.slice(0, mark), key.slice(mark + 1)];
}
