import { parseDictionary } from 'structured-headers';
import { type Fields, linesOf } from './fields.ts';

/** A No-Vary-Search rule: the differences between queries that do not change the response. */
export interface SearchVariance {
  /** Decoded names of the ignored parameters; with `allBut`, of the only significant ones. */
  readonly names: ReadonlySet<string>;
  readonly allBut: boolean;
  /** Whether the order of parameters with different names makes a difference. */
  readonly ordered: boolean;
  /** Canonical form, equal for equivalent rules. */
  readonly id: string;
}

/**
 * Parses No-Vary-Search (draft-ietf-httpbis-no-vary-search), a structured dictionary with `params`, `except` and
 * `key-order`. Returns `undefined` if the field is absent, malformed or ignores nothing.
 */
export function searchVariance(headers: Fields): SearchVariance | undefined {
  const lines = linesOf(headers, 'no-vary-search');
  if (lines.length === 0) return undefined;
  let dictionary: ReturnType<typeof parseDictionary>;
  try {
    dictionary = parseDictionary(lines.join(', '));
  } catch {
    return undefined;
  }
  const memberOf = (name: string): unknown => dictionary.get(name)?.[0];
  const order = memberOf('key-order') ?? false;
  const params = memberOf('params') ?? false;
  const except = memberOf('except');
  if (typeof order !== 'boolean') return undefined;
  let names: ReadonlySet<string> | undefined = new Set();
  if (params === true) {
    if (except !== undefined) names = namesIn(except);
  } else {
    if (except !== undefined) return undefined;
    if (params !== false) names = namesIn(params);
  }
  const allBut = params === true;
  if (!names || (!order && !allBut && names.size === 0)) return undefined;
  return { names, allBut, ordered: !order, id: JSON.stringify([allBut, order, [...names].sort()]) };
}

/** Decoded names of an inner list of strings; `undefined` if it is anything else. */
function namesIn(list: unknown): ReadonlySet<string> | undefined {
  if (!Array.isArray(list)) return undefined;
  const names = new Set<string>();
  for (const item of list as readonly (readonly unknown[])[]) {
    const [text] = item;
    if (typeof text !== 'string') return undefined;
    // Decode it like a name in a query. Unescaped, `&` and `=` would end the name.
    const whole = `?${text.replace(/[&=]/g, encodeURIComponent)}`;
    names.add(new URLSearchParams(whole).keys().next().value ?? '');
  }
  return names;
}

/** Reduces a query (without `?`) to a string that is equal for equivalent URLs. */
export function significantQuery(query: string, { names, allBut, ordered }: SearchVariance): string {
  const kept = [...new URLSearchParams(`?${query}`)].filter(([name]) => names.has(name) === allBut);
  // The sort is stable, so parameters with the same name keep their order.
  if (!ordered) kept.sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0));
  return JSON.stringify(kept);
}
