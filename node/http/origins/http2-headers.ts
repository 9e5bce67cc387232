import { forEachLine } from '../semantics/fields.ts';

/** Fields that Node's HTTP/2 client refuses to send twice. These are lists, so the values are joined. */
const JOINED = new Set(['content-encoding', 'content-language', 'content-type']);
/** The other fields that Node refuses to send twice. The first value counts, as it does for caches (RFC 9111 §4.2.1). */
const FIRST_ONLY = new Set(
  `access-control-allow-credentials access-control-max-age access-control-request-method age authorization
  content-length content-location content-md5 content-range date dnt etag expires from host if-match if-modified-since
  if-none-match if-range if-unmodified-since last-modified location max-forwards proxy-authorization range referer
  retry-after tk upgrade-insecure-requests user-agent x-content-type-options`.split(/\s+/),
);

type Headers = Record<string, string | string[]>;

/**
 * Converts `[name, value, …]` with lower-case names to headers for an HTTP/2 stream. Clients may repeat any field, and
 * Node 22 lacks the option `strictSingleValueFields` that would allow it.
 */
export function http2Headers(fields: readonly string[]): Headers {
  const headers: Headers = {};
  forEachLine(fields, (name, value) => {
    const before = Object.hasOwn(headers, name) ? headers[name] : undefined;
    if (before === undefined) headers[name] = value;
    else if (JOINED.has(name)) headers[name] = `${before}, ${value}`;
    else if (!FIRST_ONLY.has(name)) headers[name] = [before, value].flat();
  });
  return headers;
}
