import type { Normalization } from '../cluster/charter/charter.ts';
import { PresageError } from '../core/errors.ts';
import type { ResourceKey } from '../core/ids.ts';
import { decoded } from './patterns.ts';
import { isAmbiguousPath, readingsOf } from './readings.ts';
import { OWN_PARAMETERS, SIGNATURE } from './signed-url.ts';
import { percentEncoded } from './spellings.ts';

/** Maximum length of a request target, characters. */
export const TARGET_MAX = 8192;
/** Maximum length of the key of a stored response, characters. Several tables in memory contain keys. */
export const STORED_KEY_MAX = 2048;
/** Maximum number of readings of a path, because each costs a pass over the rules. A stored one has at most 8. */
const READINGS_MAX = 12;

/** How the URLs of a site become keys. `keyingOf` returns it. */
export interface Keying extends Normalization {
  /** Returns the test of `key.query` for the decoded names of parameters, if a rule sets it for a canonical path. */
  readonly queryRule?: (host: string, path: string) => ((name: string) => boolean) | undefined;
  /** Returns what applies to a canonical path in place of these settings, if anything. */
  readonly inFolder?: (path: string) => Normalization | undefined;
}

/** The rule that keeps every query as it is. */
export const VERBATIM: Normalization = { dropParameters: [], sortParameters: false, ignoreQuery: false };

/**
 * Query parameters of URLs that are signed for the origin. They stay in the key, because only the origin can check
 * them. Such resources are never shared with other PoPs.
 */
const FOREIGN_SIGNATURE =
  /^(?:x-(?:amz|goog)-(?:signature|credential|security-token)|signature|sig|token|access_token|hmac|policy|key-pair-id|__token__|hdnts|hdntl|hdnea|md5|verify|x-oss-signature|q-signature|jwt|auth_(?:key|token)|api_?key)$/;

/** Whether the value of a query parameter grants access. `name` must be in lower case. */
export const isCredential = (name: string): boolean => name === SIGNATURE || FOREIGN_SIGNATURE.test(name);

/** Whether a canonical key or path has a signature or token for the origin in its query. */
export function isSigned(key: string): boolean {
  const mark = key.indexOf('?');
  if (mark < 0) return false;
  return key
    .slice(mark + 1)
    .split('&')
    .some((text) => FOREIGN_SIGNATURE.test(nameOf(text)));
}

const refuse = (why: string): never => {
  throw new PresageError('HTTP_MALFORMED', why);
};

/**
 * Host and port of a Host field or URL authority in canonical form: lower case, without the default port and without
 * a trailing dot. Throws `HTTP_MALFORMED`.
 */
export function canonicalHost(authority: string, defaultPort: number): string {
  const match = HOST.exec(authority);
  if (!match || authority.length > 261) return refuse('The Host header is not a valid host name');
  const [, name = '', port] = match;
  let host = name.toLowerCase();
  if (host.endsWith('.') && host.length > 1) host = host.slice(0, -1);
  if (
    host === '' ||
    (!host.startsWith('[') && host.split('.').some((label) => label === '' || label.length > 63))
  )
    return refuse('The Host header is not a valid host name');
  if (port === undefined || port === '' || Number(port) === defaultPort) return host;
  if (Number(port) < 1 || Number(port) > 65_535) return refuse('The Host header has an invalid port');
  return `${host}:${Number(port)}`;
}
const HOST = /^(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+)(?::(\d{0,5}))?$/;

/** The host name without its port. */
export const hostName = (host: string): string => host.replace(/:\d+$/, '');

/** A request target in canonical form. */
export interface Target {
  readonly key: ResourceKey;
  /** Path and query of the key. */
  readonly path: string;
  /** `path` with the percent-encoding of the request. */
  readonly spelled: string;
  /** The requested path and query, without the parameters of Presage's own signed URLs and without dot segments. */
  readonly verbatim: string;
  readonly hasQuery: boolean;
  /** Whether the query has a signature or token for the origin. */
  readonly signed: boolean;
  /** Whether origins read the target in different ways, so that its key must not select a response. */
  readonly isAmbiguous?: boolean | undefined;
}

/**
 * Returns the canonical key of a resource. In the path, it removes unnecessary percent-encoding and resolves dot
 * segments. It rejects dot segments that leave the root, and ambiguous targets, as these can bypass access checks of the
 * origin. The query follows the site's rule, without the parameters of signed URLs.
 *
 * @param text origin form (`/path?query`), as in the request line or as typed
 * @throws PresageError `HTTP_MALFORMED`, `HTTP_TOO_LARGE`
 */
export function canonicalTarget(host: string, text: string, rule: Keying): Target {
  const target = requestedTarget(host, text, rule);
  if (target.isAmbiguous)
    refuse(
      'The URL is never stored: it has a backslash, a control character, a hidden dot segment or a fragment',
    );
  return target;
}

/** Like `canonicalTarget`, but also accepts an ambiguous target. It must pass `checkReadings` before an origin gets it. */
export function requestedTarget(host: string, text: string, rule: Keying): Target {
  const escaped = escapeText(text);
  if (escaped.length > TARGET_MAX) throw new PresageError('HTTP_TOO_LARGE', 'The request target is too long');
  if (!escaped.startsWith('/')) return refuse('The request target must start with /');
  if (!TARGET.test(escaped)) return refuse('The request target has characters that are not allowed in URLs');
  const fragmentAt = escaped.indexOf('#');
  const target = fragmentAt < 0 ? escaped : escaped.slice(0, fragmentAt);
  const mark = target.indexOf('?');
  const requested = mark < 0 ? target : target.slice(0, mark);
  const resolved = canonicalPath(requested);
  const isAmbiguous = isAmbiguousPath(resolved);
  if (isAmbiguous && readingsOf(resolved).length > READINGS_MAX)
    refuse('Origins could read this path in too many ways');
  // Origins resolve dot segments in different ways, and one of them could leave the path of the site's origin.
  const spelled = DOT_SEGMENT.test(requested) ? resolved : requested;
  const parameters = mark < 0 ? [] : foreignParameters(target.slice(mark + 1));
  const isKept = mark < 0 ? undefined : rule.queryRule?.(host, resolved);
  const named = isKept ? parameters.filter((text) => isNamed(text, isKept)) : parameters;
  const kept = keptParameters(named, (mark >= 0 && rule.inFolder?.(resolved)) || rule);
  const path = withQuery(resolved, kept.map(normalisePercent));
  // Equal texts share their memory.
  const shared = (other: string): string => (other === path ? path : other);
  return {
    key: `${host}${path}` as ResourceKey,
    path,
    spelled: shared(withQuery(spelled, kept)),
    verbatim: shared(withQuery(spelled, parameters)),
    hasQuery: kept.length > 0,
    signed: isSigned(path),
    isAmbiguous: isAmbiguous || fragmentAt >= 0,
  };
}
const DOT_SEGMENT = /\/\.\.?(?:\/|$)/;

const withQuery = (path: string, parameters: readonly string[]): string =>
  parameters.length === 0 ? path : `${path}?${parameters.join('&')}`;

/**
 * Whether `spelled` differs from the canonical `path` only as URLs of ordinary clients do: in the case of escapes, in the
 * tilde, and in brackets that are not encoded. Other differences can bypass a router, or put markup into a page.
 */
export const isUsualSpelling = (spelled: string, path: string): boolean =>
  spelled.replace(/%[0-9a-f]{2}|[[\]{}|^]/gi, (found) => {
    if (found.length === 1) return percentEncoded(found);
    return found.toUpperCase() === '%7E' ? '~' : found.toUpperCase();
  }) === path;

/** Whether the request of a client can have this key. A key from a peer must pass before it reaches an origin. */
export function isCanonicalKey(key: string, rule: Keying): boolean {
  const slash = key.indexOf('/');
  try {
    // Any port can remain in a key, because the default depends on the listener.
    return canonicalTarget(canonicalHost(key.slice(0, slash), 0), key.slice(slash), rule).key === key;
  } catch {
    return false;
  }
}

/** Visible ASCII. */
const TARGET = /^[!-~]*$/;

/** Percent-encodes blanks and, as UTF-8, the characters beyond ASCII. Browsers do the same with a typed URL. */
export const escapeText = (text: string): string =>
  text.replace(/[ \x80-\uffff]+/g, (found) => encodeURI(found.toWellFormed()));

/** Percent-encodes the bytes beyond ASCII in a string that has one character per byte. */
export const escapeBytes = (bytes: string): string =>
  /[\x80-\xff]/.test(bytes) ? bytes.replace(/[\x80-\xff]/g, percentEncoded) : bytes;

/**
 * Returns the start of the keys of all targets that start with `text`. Its end stays open: `/a/.` matches `/a/.git`,
 * and `/caf%c` matches `/caf%C3%A9`. If the site sorts parameters, any of them may come first in a key, so the result
 * covers all queries of the path. So it does under `key.query`. Throws as `canonicalTarget` does, also if no key can match.
 */
export function canonicalPrefix(host: string, text: string, rule: Keying): string {
  const [openEscape = ''] = /%[2-9a-f]?$/i.exec(text) ?? [];
  const closed = text.slice(0, text.length - openEscape.length);
  // The exclamation mark stands for the rest of the target. It is gone if the last parameter is dropped.
  const { key, path, hasQuery } = canonicalTarget(host, `${closed}!`, rule);
  if (text.includes('?') && !hasQuery)
    refuse('The site ignores this query, so no key has it: purge the URL or its path');
  const isReordered = rule.sortParameters || rule.queryRule?.(host, path) !== undefined;
  if (hasQuery && isReordered) return key.slice(0, key.indexOf('?') + 1);
  return key.endsWith('!') ? key.slice(0, -1) + openEscape.toUpperCase() : key;
}

function canonicalPath(path: string): string {
  if (!/[%\\]|\/\./.test(path)) return path;
  if (/%(?![0-9a-f]{2})/i.test(path)) refuse('The path has an invalid percent-encoding');
  if (path.includes('%00')) refuse('The path has an encoded NUL');
  const segments: string[] = [];
  const raw = path.replaceAll('\\', '%5C').split('/').slice(1);
  for (const [at, part] of raw.entries()) {
    if (part === '.' || part === '..') {
      if (part === '..' && segments.pop() === undefined) refuse('The path leaves the root directory');
      if (at === raw.length - 1) segments.push('');
      continue;
    }
    const segment = normalisePercent(part);
    segments.push(segment === '.' || segment === '..' ? '%2E'.repeat(segment.length) : segment);
  }
  return `/${segments.join('/')}`;
}

/** Splits a query, and removes the parameters of Presage's own signed URLs. */
const foreignParameters = (query: string): string[] =>
  query.split('&').filter((text) => !OWN_PARAMETERS.has(nameOf(normalisePercent(text))));

/** Returns the parameters that a site's rule keeps in the key, in the order of the key and as they were spelled. */
function keptParameters(parameters: readonly string[], rule: Normalization): readonly string[] {
  if (rule.ignoreQuery) return [];
  const kept = parameters.filter(
    (text) => !rule.dropParameters.some((drop) => dropped(nameOf(normalisePercent(text)), drop)),
  );
  if (!rule.sortParameters) return kept;
  const named = kept
    .filter((text) => text !== '')
    .map((text) => [normalisePercent(text).replace(/=.*/s, ''), text] as const);
  // The sort is stable: the order of parameters with the same name can matter.
  named.sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0));
  return named.map(([, text]) => text);
}

const isNamed = (parameter: string, isKept: (name: string) => boolean): boolean =>
  parameter !== '' && isKept(decoded(parameter.replace(/=.*/s, '')));

const nameOf = (parameter: string): string => parameter.replace(/=.*/s, '').toLowerCase();

function dropped(name: string, rule: string): boolean {
  const pattern = rule.toLowerCase();
  return pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern;
}

/**
 * Normalizes percent-encoding (RFC 3986 §6.2.2): decodes unreserved characters and encodes those that are not allowed.
 */
function normalisePercent(text: string): string {
  if (PLAIN.test(text)) return text;
  return text.replace(ESCAPE, (found, at: number) => {
    if (found.length === 1) return percentEncoded(found);
    const char = String.fromCharCode(Number.parseInt(found.slice(1), 16));
    // A query may have a stray percent sign. Decoding right after it could make a new escape: `%%341` is not `%41`.
    const followsStray = /%[0-9a-f]?$/i.test(text.slice(Math.max(0, at - 2), at));
    return UNRESERVED.test(char) && !followsStray ? char : found.toUpperCase();
  });
}
const PLAIN = /^[A-Za-z0-9._~!$&'()*+,;=:@/?-]*$/;
const ESCAPE = /%[0-9A-Fa-f]{2}|["<>^`{|}[\]]/g;
const UNRESERVED = /[A-Za-z0-9._~-]/;
