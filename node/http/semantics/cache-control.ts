import { parseDictionary } from 'structured-headers';
import { attempt } from '../../../protocol/core/attempt.ts';
import { memoized } from '../../../protocol/core/memoized.ts';
import { Directives } from './directives.ts';
import { type Fields, firstOf, linesOf, membersOf } from './fields.ts';

/** Directives whose value is a number of seconds. */
const SECONDS = new Set(['max-age', 's-maxage', 'stale-while-revalidate', 'stale-if-error']);
/** The members of Surrogate-Control that concern caching, unless they name one device after a semicolon. */
const SURROGATE =
  /^(?:(private|no-store)(?:-remote)?|((?:max-age|stale-while-revalidate|stale-if-error)=\d+)(?:\+\d+)?)$/i;
const OF_VENDOR = /(?:-cache|^surrogate|^edge)-control$/;
/** In Edge-Control, `!no-store` is a permission. */
const PROHIBITION = /(?<![\w!-])(?:private|no-store|no-cache)(?![\w=-])/gi;
/** Fields that could override Cache-Control in a downstream cache. */
export const OTHER_CACHE_CONTROL = /^(?:.+-)?cache-control$|^surrogate-control$/;

/**
 * The caching directives of a response. A valid targeted field overrides Cache-Control and Expires (RFC 9213 §2.1), except
 * for `private`: a web server often adds the field to all responses, and only the application knows which are personal.
 */
export interface CacheControl {
  readonly directives: Directives;
  /** Whether the directives come from a targeted field. */
  readonly targeted: boolean;
}

export function cacheControlOf(headers: Fields): CacheControl {
  const prohibitions = prohibitionsIn(headers);
  const lines = [...generalLines(headers), ...prohibitions];
  const general = lines.length > 1 ? new Directives(lines) : directivesIn(lines[0] ?? '');
  const targeted =
    targetedMembers(linesOf(headers, 'cdn-cache-control')) ??
    surrogateMembers(linesOf(headers, 'surrogate-control'));
  if (!targeted) return { directives: general, targeted: false };
  if (general.has('private'))
    targeted.push(`private="${general.fieldsOf('private').join().replace(/["\\]/g, '')}"`);
  return { directives: new Directives([...targeted, ...prohibitions]), targeted: true };
}

/**
 * Whether Cache-Control itself gives shared caches a lifetime, and says that the response is for all. A targeted field
 * cannot say that of the response to a token, because a web server may add it to all responses. For the same reason, no
 * single line may state a lifetime of zero, even if another one overrides it.
 */
export function isDeclaredPublic(headers: Fields): boolean {
  const directives = directivesIn(linesOf(headers, 'cache-control').join(', '));
  const seconds =
    directives.seconds('s-maxage') ?? (directives.has('public') && directives.seconds('max-age'));
  const isProhibited =
    directives.has('no-store') || directives.unqualified('no-cache') || directives.unqualified('private');
  if (typeof seconds !== 'number' || seconds === 0 || isProhibited) return false;
  return !headers.some(
    ([name, value]) => OTHER_CACHE_CONTROL.test(name) && directivesIn(value).lifetime === 0,
  );
}

/** Returns what an application forbids any CDN or proxy to do. It was written for the one that Presage has replaced. */
function prohibitionsIn(headers: Fields): string[] {
  const found: string[] = [];
  for (const [name, value] of headers) {
    if (name === 'x-accel-expires' && /^@?0+$/.test(value)) found.push('no-store', 'no-cache');
    else if (name !== 'cache-control' && name.endsWith('-control') && OF_VENDOR.test(name))
      found.push(...(value.match(PROHIBITION) ?? []));
  }
  return found;
}

/** Returns the lines of Cache-Control, with the prohibition that applications write for HTTP/1.0. */
function generalLines(headers: Fields): string[] {
  const lines = linesOf(headers, 'cache-control');
  if (lines.length > 0 || firstOf(headers, 'expires') !== undefined) return lines;
  return /no-cache/i.test(firstOf(headers, 'pragma') ?? '') ? ['no-cache'] : lines;
}

const directivesIn = memoized((line) => new Directives([line]));

/**
 * Returns the fields that clients of a private site receive. Adds `private` (RFC 9111 §5.2.2.7) and removes targeted
 * fields, because a shared cache downstream would serve the response without checking credentials.
 */
export function markPrivate(fields: Fields): Fields {
  const control = linesOf(fields, 'cache-control').filter((value) => value.trim() !== '');
  const rest = fields.filter(([name]) => !OTHER_CACHE_CONTROL.test(name));
  return [...rest, ['cache-control', [...control, 'private'].join(', ')]];
}

/**
 * Parses a targeted field, which is a structured dictionary. Returns `undefined` if it is empty, malformed, or has a
 * duration that is not an integer (RFC 9213 §2.1).
 */
function targetedMembers(lines: readonly string[]): string[] | undefined {
  if (lines.length === 0) return undefined;
  const dictionary = attempt(() => parseDictionary(lines.join(', ')));
  if (!dictionary) return undefined;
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
  // Parse the raw lines too. A dictionary keeps only the last of repeated members, which hides conflicting lifetimes.
  return directivesIn(lines.join(', ')).unqualified('no-cache') ? [...members, 'no-cache'] : members;
}

/** Parses Surrogate-Control (W3C Edge Architecture 1.0). Returns `undefined` if it has no caching directive. */
function surrogateMembers(lines: readonly string[]): string[] | undefined {
  if (lines.length === 0) return undefined;
  const members = membersOf(lines).flatMap((member) => {
    const [, flag, duration] = SURROGATE.exec(member) ?? [];
    return flag ?? duration ?? [];
  });
  // Ignore a header with only `stale-*` directives, or it would cancel `Cache-Control: no-store`.
  return members.some((member) => !/^stale-/i.test(member)) ? members : undefined;
}
