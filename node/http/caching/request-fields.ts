import { type Fields, firstOf, linesOf, membersOf } from './fields.ts';
import { varyNames } from './vary.ts';

/**
 * Client headers that can change the response but are not part of the cache key. Dropping them prevents cache
 * poisoning.
 */
const UNKEYED = [
  'forwarded',
  'front-end-https',
  'x-forwarded-host',
  'x-forwarded-path',
  'x-forwarded-port',
  'x-forwarded-prefix',
  'x-forwarded-proto',
  'x-forwarded-scheme',
  'x-forwarded-server',
  'x-forwarded-ssl',
  'x-forwarded-uri',
  'x-host',
  'x-http-host-override',
  'x-http-method',
  'x-http-method-override',
  'x-method-override',
  'x-original-host',
  'x-original-uri',
  'x-original-url',
  'x-rewrite-url',
  'x-url-scheme',
];
/**
 * Headers in which proxies state the client's address. A client could write any address there. Presage does not replace
 * them by the address of the connection, because one origin request may serve many clients.
 */
const CLIENT_ADDRESS = [
  'cf-connecting-ip',
  'cf-connecting-ipv6',
  'client-ip',
  'fastly-client-ip',
  'forwarded-for',
  'remote-addr',
  'true-client-ip',
  'x-client-ip',
  'x-cluster-client-ip',
  'x-forwarded',
  'x-forwarded-for',
  'x-original-forwarded-for',
  'x-originating-ip',
  'x-real-ip',
  'x-remote-addr',
  'x-remote-ip',
];
/** Headers between a PoP and the cache in front of it. */
const FRONT = ['presage-front', 'presage-key', 'presage-recall'];
/** Request headers that the PoP replaces, or that must not reach the origin. */
const DROPPED = new Set(['host', 'via', 'expect', 'content-length', ...UNKEYED, ...CLIENT_ADDRESS, ...FRONT]);

/** Headers that make a response partial or conditional. */
export const NARROWING: ReadonlySet<string> = new Set([
  'range',
  'if-match',
  'if-none-match',
  'if-modified-since',
  'if-unmodified-since',
  'if-range',
]);

/** Headers that the cache interprets itself. */
const UNDERSTOOD = new Set([...NARROWING, 'accept-encoding', 'authorization']);
/**
 * Headers that ordinary clients send all the time, so that a second fetch without them would double all misses. An
 * origin that uses them must say so with Vary or `private` (RFC 9110 §12.5.5).
 */
const COMMON = [
  ...[
    'accept',
    'accept-charset',
    'accept-language',
    'cache-control',
    'content-type',
    'cookie',
    'origin',
    'pragma',
    'referer',
  ],
  ...['user-agent', 'from', 'dnt', 'priority', 'purpose', 'save-data', 'upgrade-insecure-requests'],
  ...['sec-ch-ua*', 'sec-fetch-*', 'sec-gpc', 'sec-purpose'],
  // Proxies, media players and package managers
  ...['cdn-loop', 'surrogate-capability', 'cmcd-*', 'icy-metadata', 'npm-*', 'pacote-*'],
];
/** No ordinary value of a harmless header contains markup, which an origin might copy into a page. */
const MARKUP = /<[a-z/!]/i;
/** Headers that only identify a request. */
const IDENTIFIERS = [
  'b3',
  'baggage',
  'cf-ray',
  'request-id',
  'sentry-trace',
  'traceparent',
  'tracestate',
  'x-amzn-trace-id',
  'x-b3-*',
  'x-cloud-trace-context',
  'x-correlation-id',
  'x-playback-session-id',
  'x-request-id',
  'x-varnish',
  // The public test suite for HTTP caches labels its requests with these, and counts those that reach the origin.
  ...['req-num', 'test-id', 'test-name'],
];
/** Headers that keep their meaning for this connection if Connection names them. */
const FRAMING = new Set(['host', 'content-length', 'transfer-encoding']);

/** Whether a header never reaches the origin. CGI and WSGI would read `X_Forwarded_Host` as `X-Forwarded-Host`. */
export const isDropped = (name: string): boolean => name.includes('_') || DROPPED.has(name);

/**
 * Returns a pattern for the harmless headers and for `further` ones. A final `*` matches a prefix, and a leading `!`
 * makes an exception.
 */
export function harmlessHeaders(further: readonly string[]): RegExp {
  const anyOf = (names: readonly string[]) => `(?:${names.join('|').replaceAll('*', '.*')})$`;
  const exceptions = further.filter((name) => name.startsWith('!')).map((name) => name.slice(1));
  const additions = further.filter((name) => !name.startsWith('!'));
  return new RegExp(`^(?!${anyOf(exceptions)})${anyOf([...COMMON, ...IDENTIFIERS, ...additions])}`);
}

/** Whether a header is forwarded, and could change a response although Vary does not name it. */
export function isSuspicious([name, value]: Fields[number], harmless: RegExp): boolean {
  if (name === 'via') return MARKUP.test(value);
  return !isDropped(name) && !UNDERSTOOD.has(name) && (!harmless.test(name) || MARKUP.test(value));
}

/**
 * Adds Origin to Vary if a response repeats it for CORS. Origins often forget this, and one client could then lock out
 * all others. A value that the `stored` response has for all clients is a constant.
 */
export function withImpliedVary(response: Fields, request: Fields, stored: Fields = []): Fields {
  const allowed = unkeyedCorsOrigin(response);
  if (allowed === undefined || allowed === unkeyedCorsOrigin(stored)) return response;
  const isRepeated = linesOf(request, 'origin').some((origin) => allowed.includes(origin));
  return isRepeated ? [...response, ['vary', 'Origin']] : response;
}

function unkeyedCorsOrigin(response: Fields): string | undefined {
  const allowed = firstOf(response, 'access-control-allow-origin');
  return allowed !== undefined && unkeyedNames(['origin'], response).length > 0 ? allowed : undefined;
}

/** Returns those of the `unknown` request headers that may have changed a response without being part of its key. */
export function unkeyedNames(unknown: readonly string[] | undefined, response: Fields): readonly string[] {
  if (!unknown?.length) return [];
  const keyed = varyNames(response);
  return unknown.filter((name) => keyed !== '*' && !keyed.includes(name));
}

/** Removes the lines that Connection names. The origin does not see them, so they must not select a variant. */
export function withoutOptions(raw: readonly string[], connection: readonly string[]): readonly string[] {
  if (connection.every((line) => line === 'keep-alive' || line === 'close')) return raw;
  const named = new Set(
    membersOf(connection)
      .map((name) => name.toLowerCase())
      .filter((name) => !FRAMING.has(name)),
  );
  return raw.filter((_, at) => !named.has(raw[at & ~1]?.toLowerCase() ?? ''));
}
