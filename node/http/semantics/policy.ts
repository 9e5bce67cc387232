import { parseDictionary } from 'structured-headers';
import { Directives } from './directives.ts';
import { type Fields, linesOf } from './fields.ts';

/** Cache-control fields that target CDNs (RFC 9213), the most specific first. */
const TARGETED = ['cdn-cache-control'] as const;
/** Directives whose value is a number of seconds. */
const SECONDS = new Set(['max-age', 's-maxage', 'stale-while-revalidate', 'stale-if-error']);
/** Fields that could override Cache-Control in a downstream cache. */
export const OTHER_CACHE_CONTROL = /^(?:.+-)?cache-control$|^surrogate-control$/;

/** The caching directives of a response. A valid targeted field overrides Cache-Control and Expires (RFC 9213 §2.1). */
export interface Policy {
  readonly directives: Directives;
  /** Whether the directives come from a targeted field. */
  readonly targeted: boolean;
}

export function policyOf(headers: Fields): Policy {
  for (const name of TARGETED) {
    const lines = linesOf(headers, name);
    const directives = lines.length === 0 ? undefined : targetedDirectives(lines);
    if (directives) return { directives, targeted: true };
  }
  return { directives: new Directives(linesOf(headers, 'cache-control')), targeted: false };
}

/**
 * Returns the fields that clients of a private site receive. Adds `private` (RFC 9111 §5.2.2.7) and removes targeted
 * fields, because a shared cache downstream would serve the response without checking credentials.
 */
export function markPrivate(fields: Fields): Fields {
  const kept = fields.filter(([name]) => name === 'cache-control' || !OTHER_CACHE_CONTROL.test(name));
  const control = kept.filter(([name]) => name === 'cache-control').map(([, value]) => value);
  const rest = kept.filter(([name]) => name !== 'cache-control');
  return [
    ...rest,
    ['cache-control', [...control.filter((value) => value.trim() !== ''), 'private'].join(', ')],
  ];
}

/**
 * Parses a targeted field, which is a structured dictionary. Returns `undefined` if it is empty, malformed, or has a
 * duration that is not an integer (RFC 9213 §2.1).
 */
function targetedDirectives(lines: readonly string[]): Directives | undefined {
  let dictionary: ReturnType<typeof parseDictionary>;
  try {
    dictionary = parseDictionary(lines.join(', '));
  } catch {
    return undefined;
  }
  if (dictionary.size === 0) return undefined;
  const members: string[] = [];
  for (const [name, [value]] of dictionary) {
    if (SECONDS.has(name)) {
      if (typeof value !== 'number' || !Number.isInteger(value)) return undefined;
      members.push(`${name}=${value}`);
    } else if (value === true) members.push(name);
    else if (typeof value === 'string' && (name === 'private' || name === 'no-cache'))
      members.push(`${name}="${value.replace(/["\\]/g, '')}"`);
  }
  return new Directives(members);
}
