import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import { isFailure, isServerError } from '../../../protocol/core/origin-statuses.ts';
import { sliceOf } from '../../../protocol/core/slices.ts';
import { cacheControlOf, isDeclaredPublic } from './cache-control.ts';
import { Directives } from './directives.ts';
import { type Fields, firstOf } from './fields.ts';
import {
  ageValue,
  explicitLifetime,
  type Heuristic,
  heuristicLifetime,
  lifetimeByExpires,
  type StaleLimits,
  staleLimits,
} from './freshness.ts';
import { asFromHub } from './hub-lifetimes.ts';
import { hasEvents, isFallback } from './media-types.ts';
import { type FromPreset, withinPresetLimits } from './preset-limits.ts';
import { isRemoved } from './removals.ts';
import { hasValidator } from './validators.ts';
import { FACTS, type ResponseHead } from './variants.ts';
import { type RequestLines, varyNames } from './vary.ts';

// Decides whether a response may be stored, and for how long. RFC 9111 lets a shared cache store more than is safe for
// real applications. For example, a personal /my/statement has only Last-Modified, and two users' files were written in
// the same second. If it were stored for revalidation, a 304 would give the second user the file of the first.
//
// There are two steps. `cachePolicyOf` needs only the response and the rules, so it also applies to replicas from the
// disk and from peers. `whyNotStored` adds the request: its Authorization, cookies and `no-store`.
//
// - Storing needs a lifetime (TTL) from the origin or a setting, or a usable `stale-…` directive. A validator is enough
//   only under a rule with `lifetime = "0s"`.
// - The origin's lifetime takes precedence over that of a rule, unless the rule has `ignore`. `maxLifetime` caps both.
// - A response with Set-Cookie is stored only under `ignore` or `shareCookies`.
// - Negative caching of a 4xx other than 404 and 410 needs a rule for that status.

/** Statuses that this cache may store under `must-understand` (RFC 9111 §5.2.2.3). */
const UNDERSTOOD = new Set([
  200, 203, 204, 300, 301, 302, 303, 307, 308, 400, 403, 404, 405, 410, 414, 421, 451, 500, 501, 502, 503,
  504,
]);
/** Statuses that do not carry a complete representation. */
const PARTIAL = new Set([206, 304]);
/** Client errors that allow negative caching. Any other 4xx may be due to one request, whatever its lifetime. */
const MISSING = new Set([404, 410]);
/** Longest lifetime of a fallback page, a server error or a removed file, ms. The file may be back at any moment. */
const FALLBACK_MS = 60_000;

export type NotStored =
  | 'status'
  | 'partial'
  | 'event-stream'
  | 'no-store'
  | 'private'
  | 'authorization'
  | 'vary'
  | 'freshness'
  | 'must-understand'
  | 'set-cookie'
  | 'cookie'
  | 'unchanged';

/** The operator's settings for the responses of one URL. */
export interface PolicySettings {
  /** Key of the resource. */
  readonly key?: string;
  readonly lifetime?: Settings['lifetime'];
  readonly ignore?: Settings['ignore'];
  readonly preset?: FromPreset | undefined;
  /** Whether the URL is requested without credentials, and names a revision of a model; see `origins/hub.ts`. */
  readonly isOfHub?: boolean;
  /** Set by `withinPresetLimits`. */
  readonly isGuessed?: boolean;
  readonly isUnsettled?: boolean;
  readonly staleIfError?: Settings['staleIfError'];
  readonly staleWhileRevalidate?: Settings['staleWhileRevalidate'];
  /** Set if the settings depend on the response. */
  readonly forResponse?: ((response: ResponseHead) => PolicySettings) | undefined;
  readonly maxLifetime?: Settings['maxLifetime'];
  readonly heuristic: Heuristic | undefined;
  /** See `Site.shareCookies`. */
  readonly sharesCookies: boolean;
}

/** How a shared cache may reuse a response. */
export interface CachePolicy {
  readonly lifetimeMs: number;
  /** Whether the origin has stated the lifetime. */
  readonly isExplicit: boolean;
  /** Whether the lifetime comes from a rule. It then counts from the fetch, regardless of Age. */
  readonly isRuled: boolean;
  /** Whether only a preset lets other clients have the response; see `cached-for.ts`. */
  readonly isGuessed: boolean;
  /** Whether the preset's lifetime is shortened, because the file has just changed and no hash has proven it. */
  readonly isUnsettled: boolean;
  readonly limits: StaleLimits;
  /** The part of the stated lifetime that Presage has cut off, as under `maxLifetime`, ms. Any URL may be a link that ends then. */
  readonly vouchedMs: number;
  /** Whether the site or a rule has `staleIfError`. */
  readonly hasRuledIfError: boolean;
  /** The names in Vary. */
  readonly names: readonly string[];
  /** Fields that are only for the client that caused the response. */
  readonly omit: readonly string[];
  /** Whether it may be stored if its request had Authorization. RFC 9111 §3.5 adds `must-revalidate`, which APIs mean for browsers. */
  readonly allowsAuthorization: boolean;
  /** Why the response cannot be stored, whatever its request was. */
  readonly refusal: NotStored | undefined;
}

/** The properties of a request that affect whether its response may be stored. */
export interface StoringRequest {
  readonly hasAuthorization: boolean;
  readonly directives: Directives;
  readonly lines: RequestLines;
  /** See `EdgeRequest.needsForwardAuth`. */
  readonly needsForwardAuth?: boolean;
  /** Whether the origin has got the cookies and parameters that the rules remove. */
  readonly isRestored?: boolean | undefined;
}

/**
 * Returns the cache policy of a response from any source (RFC 9111 §3, §4.2). `now`, Unix ms, replaces a missing Date.
 * `knownMs` is the time before its arrival at which the same bytes were first seen.
 */
export function cachePolicyOf(
  received: ResponseHead,
  given: PolicySettings,
  now: number,
  knownMs = 0,
): CachePolicy {
  const response = given.isOfHub ? asFromHub(received) : received;
  const rule = withinPresetLimits(given.forResponse?.(response) ?? given, response, now, knownMs);
  const { status, headers } = response;
  const control = cacheControlOf(headers);
  const { directives } = control;
  const names = varyNames(headers);
  const { ignore = [] } = rule;
  const ignoresLifetime = ignore.includes('lifetime');
  const ignoresCookie = ignore.includes('set-cookie');
  const explicit = ignoresLifetime ? undefined : explicitLifetime(control, headers, now);
  const isNoCache = !ignoresLifetime && directives.unqualified('no-cache');
  const ofRule = rule.lifetime?.[status];
  const ruledMs = explicit === undefined && !isNoCache ? ofRule : undefined;
  let lifetimeMs =
    ruledMs ?? 1000 * (explicit ?? heuristicLifetime(status, control, headers, rule.heuristic, now));
  if (explicit === undefined && lifetimeMs > FALLBACK_MS && status === 200 && isFallback(rule.key, headers))
    lifetimeMs = FALLBACK_MS;
  const hasLifetime = lifetimeMs > 0 && !isNoCache;
  const longestMs = longestLifetime(rule, response, ruledMs !== undefined);
  const cutMs = Math.max(0, lifetimeMs - longestMs);
  lifetimeMs -= cutMs;
  const spareSeconds = (longestMs - lifetimeMs) / 1000;
  const named = [...directives.fieldsOf('private'), ...directives.fieldsOf('no-cache')];
  // `max-age` is written for browsers, and is no permission to share a page that starts a session.
  const isPublic = directives.has('public') || directives.has('s-maxage');
  const isSession = firstOf(headers, 'set-cookie') !== undefined && !ignoresCookie;
  const sharesSession = rule.sharesCookies && (isPublic || named.includes('set-cookie'));
  const isOfRequest = status >= 400 && !MISSING.has(status) && !isServerError(status);
  const stated = staleLimits(directives, ignoresLifetime);
  const isUsableStale = stated.whileRevalidate > 0 || (stated.ifError ?? 0) > 0;
  // A validator alone does not permit storing, because two people's responses may have the same one.
  const isKept = hasValidator(headers) ? hasLifetime || ofRule === 0 : hasLifetime && lifetimeMs > 0;
  let refusal = prohibitionOf(response, ignore.includes('no-store') ? Directives.NONE : directives);
  if (isOfRequest && ofRule === undefined) refusal ??= 'status';
  if (names === '*') refusal ??= 'vary';
  if (isSession && !sharesSession) refusal ??= 'set-cookie';
  // A slice needs no lifetime of its own, because it lives as long as the head of its file.
  if (!isKept && !isUsableStale && !sliceOf(rule.key ?? '')) refusal ??= 'freshness';
  // Apply the rule's stale-while-revalidate only with a lifetime. Without one, each use must be revalidated.
  const graceMs = hasLifetime && !isFailure(status) ? rule.staleWhileRevalidate : undefined;
  const limits = staleLimits(directives, ignoresLifetime, rule.staleIfError, graceMs);
  return {
    lifetimeMs: isNoCache ? 0 : lifetimeMs,
    isExplicit: explicit !== undefined,
    isRuled: ruledMs !== undefined,
    isGuessed: rule.isGuessed === true && !isUsableStale,
    isUnsettled: rule.isUnsettled === true,
    limits: limits.whileRevalidate > spareSeconds ? { ...limits, whileRevalidate: spareSeconds } : limits,
    vouchedMs: cutMs,
    hasRuledIfError: rule.staleIfError !== undefined,
    names: names === '*' ? [] : names,
    omit: rule.sharesCookies && !ignoresCookie ? named : [...named, 'set-cookie'],
    allowsAuthorization:
      hasLifetime &&
      (rule.isOfHub || (isPublic && isDeclaredPublic(headers) && lifetimeByExpires(headers, now) !== 0)),
    refusal,
  };
}

/** Returns the age from which a response needs the origin, whatever it states, ms. */
function longestLifetime(
  { maxLifetime }: PolicySettings,
  { status, headers }: ResponseHead,
  isRuled: boolean,
): number {
  if (isRemoved(headers) || (isFailure(status) && !isRuled))
    return Math.min(FALLBACK_MS, maxLifetime ?? FALLBACK_MS);
  if (maxLifetime === undefined) return Number.POSITIVE_INFINITY;
  // Add Age, so that `maxLifetime` counts from the fetch. Otherwise nothing from another cache would ever be fresh.
  return isRuled || maxLifetime === 0 ? maxLifetime : maxLifetime + 1000 * ageValue(headers);
}

/** Returns the time at which the age of a stored response was 0, in the unit and clock of `receivedAt`: ms. */
export const bornAtOf = ({ isRuled }: CachePolicy, stored: Fields, receivedAt: number): number =>
  isRuled ? receivedAt : receivedAt - ageValue(stored) * 1000;

/** Returns why the response to a request may not be stored, or `undefined` if it may. */
export function whyNotStored(request: StoringRequest, policy: CachePolicy): NotStored | undefined {
  if (policy.refusal) return policy.refusal;
  if (request.directives.has('no-store')) return 'no-store';
  if (request.hasAuthorization && !policy.allowsAuthorization) return 'authorization';
  if (request.isRestored) return 'unchanged';
  return hasUnkeyedCookies(request, policy.names) ? 'cookie' : undefined;
}

/** Whether only the cookies or parameters of its request keep a response from the store. */
export const isWithheld = (why: string | undefined): boolean => why === 'cookie' || why === 'unchanged';

/** Whether the origin gets cookies that select no variant under these names in Vary. False under forward auth. */
export const hasUnkeyedCookies = (
  { lines, needsForwardAuth }: StoringRequest,
  names: readonly string[],
): boolean =>
  lines('cookie').length > 0 &&
  !needsForwardAuth &&
  !names.includes('cookie') &&
  !lines(FACTS.unknown).some((line) => line.startsWith('cookie: '));

function prohibitionOf({ status, headers }: ResponseHead, directives: Directives): NotStored | undefined {
  if (PARTIAL.has(status)) return 'partial';
  if (status < 200 || status > 599) return 'status';
  if (hasEvents(headers)) return 'event-stream';
  if (directives.has('must-understand')) {
    if (!UNDERSTOOD.has(status)) return 'must-understand';
  } else if (directives.has('no-store')) return 'no-store';
  return directives.unqualified('private') ? 'private' : undefined;
}
