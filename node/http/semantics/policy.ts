import { parseDictionary } from 'structured-headers';
import { memoized } from '../../../protocol/memoized.ts';
import { Directives } from './directives.ts';
import { type Fields, linesOf, membersOf } from './fields.ts';

/** Directives whose value is a number of seconds. */
const SECONDS = new Set(['max-age', 's-maxage', 'stale-while-revalidate', 'stale-if-error']);
/** The members of Surrogate-Control that concern caching, unless they name one device after a semicolon. */
const SURROGATE =
  /^(?:(no-store)(?:-remote)?|((?:max-age|stale-while-revalidate|stale-if-error)=\d+)(?:\+\d+)?)$/i;
/** Fields that could override Cache-Control in a downstream cache. */
export const OTHER_CACHE_CONTROL = /^(?:.+-)?cache-control$|^surrogate-control$/;

/** The caching directives of a response. A valid targeted field overrides Cache-Control and Expires (RFC 9213 §2.1). */
export interface Policy {
  readonly directives: Directives;
  /** Whether the directives come from a targeted field. */
  readonly targeted: boolean;
}

export function policyOf(headers: Fields): Policy {
  const directives =
    targetedDirectives(linesOf(headers, 'cdn-cache-control')) ??
    surrogateDirectives(linesOf(headers, 'surrogate-control'));
  if (directives) return { directives, targeted: true };
  const lines = linesOf(headers, 'cache-control');
  return {
    directives: lines.length > 1 ? new Directives(lines) : directivesIn(lines[0] ?? ''),
    targeted: false,
  };
}

const directivesIn = memoized((line) => new Directives([line]));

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
  if (lines.length === 0) return undefined;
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

/** Parses Surrogate-Control (W3C Edge Architecture 1.0). Returns `undefined` if it says nothing about caching. */
function surrogateDirectives(lines: readonly string[]): Directives | undefined {
  if (lines.length === 0) return undefined;
  const members = membersOf(lines).flatMap((member) => {
    const [, flag, duration] = SURROGATE.exec(member) ?? [];
    return flag ?? duration ?? [];
  });
  // Without a lifetime or a prohibition, it must not cancel `Cache-Control: private`.
  return members.some((member) => !/^stale-/i.test(member)) ? new Directives(members) : undefined;
}
