import { hash } from 'node:crypto';
import { unescape as percentDecoded } from 'node:querystring';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import { escapeBytes, hostName } from '../../../protocol/sites/key.ts';
import { actsInOwnName, followsTo } from '../../../protocol/sites/origins.ts';
import { cacheControlOf, markPrivate, OTHER_CACHE_CONTROL } from '../semantics/cache-control.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';
import { LOOP_FIELD } from '../semantics/loops.ts';
import { NARROWING, PURPOSE_FIELD } from '../semantics/request-fields.ts';
import { SURROGATE_KEY_FIELDS } from '../semantics/surrogate-keys.ts';
import { type Attempt, isRepeatable, type Routed, type Send } from './attempt.ts';
import { discard } from './bodies.ts';
import type { OriginResponse } from './origin.ts';

const REDIRECTS = new Set([301, 302, 303, 307, 308]);
const HOPS_MAX = 5;
/** How long the slices of a file are requested from the target of its redirect, real ms. */
const REMEMBERED_MS = 60_000;
const REMEMBERED_MAX = 1_024;
/** The only request headers that another host gets, besides `NARROWING`. Any other may be a credential. */
const ANONYMOUS = new Set([
  'accept',
  'accept-encoding',
  'user-agent',
  'sec-purpose',
  PURPOSE_FIELD,
  'via',
  LOOP_FIELD,
]);
/** Response headers with which another host could affect the whole site. */
export const OF_HOST: ReadonlySet<string> = new Set([
  'alt-svc',
  'clear-site-data',
  'set-cookie',
  'strict-transport-security',
  'www-authenticate',
]);

/** Fields with which a redirect describes the file. The digests of RFC 9530 would be those of its own body. */
const OF_FILE = /^(?:x-repo-commit|x-linked-(?:etag|size)|docker-content-digest|x-checksum-\w+|digest)$/;

/** The end of a chain of redirects. */
interface Target {
  readonly url: URL;
  /** The headers of the origin's own redirect, and what its later ones say about the file. */
  readonly redirect: Fields;
}

/** Follows the redirects of an origin to the hosts in `follow`. */
export class Redirects {
  readonly #clock: Clock;
  readonly #send: Send;
  /** `until` is monotonic ms. */
  readonly #targets = new BoundedMap<string, Target & { readonly until: number }>(REMEMBERED_MAX);

  constructor(clock: Clock, send: Send) {
    this.#clock = clock;
    this.#send = send;
  }

  /** Throws `ORIGIN_REDIRECT` for a chain that is too long, or that leads to a forbidden address. */
  readonly fetch: Send = (attempt) =>
    attempt.settings.follow?.length && isRepeatable(attempt) && !attempt.upgrade
      ? this.#fetch(attempt)
      : this.#send(attempt);

  async #fetch(attempt: Attempt): Promise<OriginResponse> {
    // Reuse a target only for a slice, which names its version. Other requests could get purged content from it.
    const known = attempt.fills === 'slice' ? this.#targets.get(keyOf(attempt)) : undefined;
    if (known && this.#clock.monotonic() < known.until && mayFollow(attempt, known.url)) {
      const response = await this.#hop(attempt, known.url).catch(() => undefined);
      if (response?.status === 206) return combined(attempt, known, response);
      if (response) discard(response);
    }
    let response = await this.#send(attempt);
    let redirect = response.headers;
    let url = new URL(attempt.server.url + attempt.path);
    for (let hops = 0; ; hops++) {
      const next = targetOf(response, url);
      if (!next || !mayFollow(attempt, next, url)) {
        if (hops === 0) return response;
        const until = this.#clock.monotonic() + REMEMBERED_MS;
        if (response.status < 300 && !isOrigin(attempt, url))
          this.#targets.set(keyOf(attempt), { url, redirect, until });
        return combined(attempt, { url, redirect }, next ? redirectingTo(next, response) : response);
      }
      discard(response);
      if (hops > 0 && isOrigin(attempt, url))
        redirect = [...redirect, ...describing(response.headers, redirect)];
      if (hops === HOPS_MAX) throw new PresageError('ORIGIN_REDIRECT', `more than ${HOPS_MAX} redirects`);
      response = await this.#hop(attempt, next, isOrigin(attempt, url));
      url = next;
    }
  }

  /** Only the origin itself can lead back to the origin with credentials. Another host could name any of its paths. */
  async #hop(attempt: Attempt, url: URL, isFromOrigin = false): Promise<OriginResponse> {
    const path = url.pathname + url.search;
    if (isFromOrigin && isOrigin(attempt, url)) return this.#send({ ...attempt, path });
    const other = { ...elsewhere(attempt, url), headers: anonymous(attempt) };
    const { originAuth, follow = [] } = attempt.settings;
    if (originAuth?.kind !== 'registry') return this.#send(other);
    // Another registry may want a token of its own. As with clients, it gets none of the origin's credentials.
    return this.#send({
      ...other,
      settings: { ...other.settings, follow, originAuth: { kind: 'registry' } },
    });
  }
}

/** Addresses a request to a URL that the origin has named, without credentials and without headers. */
export function elsewhere(attempt: Attempt, url: URL): Attempt {
  const {
    site,
    method,
    clientHost,
    network,
    signal,
    stopwatch,
    queued,
    attendance,
    isDispensable,
    server,
    settings,
  } = attempt;
  const isListed = followsTo(settings.follow, url) === 'listed';
  const ca = isListed ? server.tls?.ca : undefined;
  return {
    site,
    method,
    server: { url: url.origin, named: isListed ? 'listed' : 'unlisted', tls: ca ? { ca } : undefined },
    host: url.host,
    basePath: '',
    path: url.pathname + url.search,
    clientHost,
    headers: [],
    origins: [],
    settings: settings.originTimeout ? { originTimeout: settings.originTimeout } : {},
    network,
    signal,
    queued,
    stopwatch,
    attendance,
    isDispensable,
  };
}

/** Returns the URL to which a response redirects. */
export function targetOf({ status, headers }: OriginResponse, base: URL | string): URL | undefined {
  const location = REDIRECTS.has(status) ? firstOf(headers, 'location') : undefined;
  return (location !== undefined && URL.parse(escapeBytes(location), base.toString())) || undefined;
}

function mayFollow(attempt: Attempt, next: URL, from = next): boolean {
  const isSafe = next.protocol === 'https:' || (next.protocol === 'http:' && from.protocol === 'http:');
  // A redirect to the site's own name is meant for the client, and would lead back to this PoP.
  const name = hostName(attempt.clientHost);
  const isForClient =
    [attempt.clientHost, name, `${name}:${new URL(attempt.server.url).port}`].includes(next.host) &&
    !isOrigin(attempt, next);
  const isListed = followsTo(attempt.settings.follow, next) !== undefined;
  return isSafe && isListed && !isForClient && !next.username && !next.password;
}

const isOrigin = ({ server, basePath }: Attempt, url: URL): boolean =>
  url.origin === server.url && url.pathname.startsWith(`${basePath}/`);

/** Returns the request headers that another host than the origin may get. */
export const anonymous = ({ headers, settings }: Routed): Fields =>
  headers.filter(
    ([name]) => NARROWING.has(name) || (ANONYMOUS.has(name) && settings.requestHeaders?.[name] === undefined),
  );

/** A target serves only requests with the same credentials, which may be in any header. */
function keyOf({ site, server, host, path, headers }: Attempt): string {
  const own = headers.filter(([name]) => !NARROWING.has(name) && !ANONYMOUS.has(name));
  return hash('sha256', JSON.stringify([site.id, server.url, host, path, own]));
}

/** The client would resolve a relative reference against its own URL. */
const redirectingTo = (url: URL, response: OriginResponse): OriginResponse => ({
  ...response,
  headers: response.headers.map(([name, value]) => [name, name === 'location' ? url.href : value]),
});

/**
 * Returns the response of the target as one for the client's URL. The redirect decides who may share it and for how
 * long, if it has such headers: a public file does not show that every client would have been sent there.
 */
function combined(attempt: Attempt, { url, redirect }: Target, response: OriginResponse): OriginResponse {
  const isPolicy = (name: string) => name === 'expires' || OTHER_CACHE_CONTROL.test(name);
  const policy = isMirrored(attempt, url) ? [] : redirect.filter(([name]) => isPolicy(name));
  const own = response.headers.filter(
    ([name]) =>
      !(OF_HOST.has(name) && !isOrigin(attempt, url)) &&
      !(policy.length > 0 && (isPolicy(name) || name === 'age')),
  );
  const carried = redirect.filter(
    ([name]) => name === 'vary' || name === 'set-cookie' || SURROGATE_KEY_FIELDS.includes(name),
  );
  const described = response.status < 300 || response.status === 304 ? describing(redirect, own) : [];
  const headers = [...own, ...policy, ...carried, ...described];
  const { directives } = cacheControlOf(response.headers);
  const isPersonal =
    directives.has('no-store') ||
    directives.unqualified('private') ||
    (policy.length === 0 && isIdentified(attempt));
  return { ...response, headers: isPersonal && !isRefused(headers) ? markPrivate(headers) : headers };
}

const describing = (redirect: Fields, known: Fields): Fields =>
  redirect.filter(([name]) => OF_FILE.test(name) && firstOf(known, name) === undefined);

/**
 * Whether the origin has only chosen a mirror, for a file whose lifetime the operator decides. Such a redirect is private
 * because it depends on where the client is. The file is not: it has the same name there, and needs no token.
 */
function isMirrored(attempt: Attempt, url: URL): boolean {
  const name = percentDecoded(attempt.path.slice(attempt.basePath.length)).split('/').slice(-2).join('/');
  const isSameFile = url.search === '' && percentDecoded(url.pathname).endsWith(name);
  return (
    isSameFile &&
    !isOrigin(attempt, url) &&
    !isIdentified(attempt) &&
    !!attempt.settings.ignore?.includes('lifetime')
  );
}

/** Whether the headers forbid a shared cache to store their response. */
export function isRefused(headers: Fields): boolean {
  const { directives } = cacheControlOf(headers);
  return directives.has('no-store') || directives.unqualified('private');
}

/** Whether the origin may have chosen the target for this client alone. */
function isIdentified({ headers, settings }: Attempt): boolean {
  if (settings.authorize) return false;
  const has = (name: string) => firstOf(headers, name) !== undefined;
  return (has('cookie') && !settings.key?.cookies) || (has('authorization') && !actsInOwnName(settings));
}
