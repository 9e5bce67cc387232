import type { Directives } from './directives.ts';
import { type Fields, firstOf } from './fields.ts';
import { explicitLifetime, type Heuristic, heuristicLifetime } from './freshness.ts';
import { hasEvents } from './media-types.ts';
import { policyOf } from './policy.ts';
import { unkeyedNames } from './request-fields.ts';
import { varyNames } from './vary.ts';

/** Statuses that this cache may store under `must-understand` (RFC 9111 §5.2.2.3). */
const UNDERSTOOD = new Set([
  200, 203, 204, 300, 301, 302, 303, 307, 308, 400, 403, 404, 405, 410, 414, 421, 451, 500, 501, 502, 503,
  504,
]);
/** Statuses that do not carry a complete representation. */
const PARTIAL = new Set([206, 304]);

export type NotStored =
  | 'status'
  | 'partial'
  | 'event-stream'
  | 'no-store'
  | 'private'
  | 'authorization'
  | 'vary'
  | 'unkeyed'
  | 'freshness'
  | 'must-understand'
  | 'set-cookie';

export type Storability =
  | { readonly store: false; readonly why: NotStored }
  | {
      readonly store: true;
      /** Seconds. */
      readonly lifetime: number;
      /** Fields that a qualified `private` or `no-cache` keeps out of the store. */
      readonly omit: readonly string[];
    };

/** The properties of a request that affect whether its response may be stored. */
export interface StoringRequest {
  readonly hasAuthorization: boolean;
  readonly directives: Directives;
  /** Names of the forwarded headers that are not known to be harmless. */
  readonly unknownHeaders?: readonly string[];
}

const no = (why: NotStored): Storability => ({ store: false, why });

/**
 * Decides whether a shared cache may store a response (RFC 9111 §3). It needs an explicit lifetime, a heuristic
 * lifetime or a validator. With Set-Cookie, it also needs `public` or `s-maxage`, unless the cookie is omitted.
 */
export function storability(
  request: StoringRequest,
  { status, headers }: { readonly status: number; readonly headers: Fields },
  heuristic: Heuristic | undefined,
  now: number,
): Storability {
  const policy = policyOf(headers);
  const { directives } = policy;
  if (PARTIAL.has(status)) return no('partial');
  if (status < 200 || status > 599) return no('status');
  if (hasEvents(headers)) return no('event-stream');
  if (directives.has('must-understand')) {
    if (!UNDERSTOOD.has(status)) return no('must-understand');
  } else if (directives.has('no-store')) return no('no-store');
  if (request.directives.has('no-store')) return no('no-store');
  if (directives.unqualified('private')) return no('private');
  if (varyNames(headers) === '*') return no('vary');
  if (request.hasAuthorization && !sharable(directives)) return no('authorization');
  const explicit = explicitLifetime(policy, headers, now);
  const omit = omittedFields(directives);
  const keepsCookie = firstOf(headers, 'set-cookie') !== undefined && !omit.includes('set-cookie');
  if (keepsCookie && !allowsCookie(directives)) return no('set-cookie');
  const lifetime = explicit ?? heuristicLifetime(status, policy, headers, heuristic, now);
  const validator = firstOf(headers, 'etag') ?? firstOf(headers, 'last-modified');
  if (lifetime === 0 && validator === undefined) return no('freshness');
  if (explicit === undefined && lifetime === 0 && status !== 200) return no('freshness');
  if (unkeyedNames(request.unknownHeaders, headers).length > 0) return no('unkeyed');
  return { store: true, lifetime: directives.unqualified('no-cache') ? 0 : lifetime, omit };
}

/** Whether a shared cache may store the response to a request with Authorization (RFC 9111 §3.5). */
function sharable(directives: Directives): boolean {
  return directives.has('public') || directives.has('must-revalidate') || directives.has('s-maxage');
}

/** Whether Set-Cookie may be stored. `max-age` is written for browsers, and is no consent to share a session. */
export const allowsCookie = (directives: Directives): boolean =>
  directives.has('public') || directives.has('s-maxage');

export const omittedFields = (directives: Directives): string[] => [
  ...directives.fieldsOf('private'),
  ...directives.fieldsOf('no-cache'),
];
