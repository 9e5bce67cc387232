import { type Fields, membersOf } from './fields.ts';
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

/**
 * Names of headers that a framework or proxy may act on without the site's author knowing, and thus without Vary. An
 * origin that uses any other header does so on purpose, and must say so with Vary or `private` (RFC 9110 §12.5.5).
 */
const SUSPICIOUS =
  /^(?:x|cf|cloudfront|fastly|next)-|^rsc$|forward|original|override|proxy|rewrite|\b(?:base|host|https?|ip|method|path|port|prefix|proto|scheme|ssl|ur[il])\b/;
/** Headers with such a name that only identify a request. */
const IDENTIFIERS = [
  'cf-ray',
  'x-amzn-trace-id',
  'x-b3-*',
  'x-cloud-trace-context',
  'x-correlation-id',
  'x-playback-session-id',
  'x-request-id',
  'x-varnish',
];
/** Headers that keep their meaning for this connection if Connection names them. */
const FRAMING = new Set(['host', 'content-length', 'transfer-encoding']);

/** Whether a header never reaches the origin. CGI and WSGI would read `X_Forwarded_Host` as `X-Forwarded-Host`. */
export const isDropped = (name: string): boolean => name.includes('_') || DROPPED.has(name);

/** Returns a pattern for the harmless headers and for `further` ones, in which a final `*` matches a prefix. */
export const harmlessHeaders = (further: readonly string[]): RegExp =>
  new RegExp(`^(?:${[...IDENTIFIERS, ...further].join('|').replaceAll('*', '.*')})$`);

/** Whether a header is forwarded, and could change a response although Vary does not name it. */
export const isSuspicious = (name: string, harmless: RegExp): boolean =>
  SUSPICIOUS.test(name) && !isDropped(name) && !harmless.test(name);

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
