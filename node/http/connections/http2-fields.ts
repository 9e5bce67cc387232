import { CONNECTION_SPECIFIC } from './http2-headers.ts';
import { type FastRequest, KNOWN_BYTES_MAX, type KnownRequests } from './known-requests.ts';

const PSEUDO_HEADERS = [':method', ':scheme', ':path', ':authority'];
const NAME = /^[a-z\d!#$%&'*+.^_`|~-]+$/;
const VALUE = /^(?![\t ])[\t\x20-\x7e\x80-\xff]*$(?<![\t ])/;
const VISIBLE = /^[\x21-\x7e\x80-\xff]+$/;
/** Fields about the request body, which only the slow path checks. */
const FRAMING = new Set(['content-length', 'expect']);

/** Whether the fields from position `from` on are valid regular fields (RFC 9113 §8.2). */
export function areRegular(fields: readonly string[], from = 0): boolean {
  for (let at = from; at < fields.length; at += 2) {
    const name = fields[at] ?? '';
    const value = fields[at + 1] ?? '';
    const isAllowed = name === 'te' ? value.toLowerCase() === 'trailers' : !CONNECTION_SPECIFIC.has(name);
    if (!isAllowed || !NAME.test(name) || !VALUE.test(value)) return false;
  }
  return true;
}

/** Validates the head of a request (RFC 9113 §8.3.1). Returns `other` if it is valid, but not a plain GET. */
export function requestOf(
  fields: readonly string[],
  requests: KnownRequests,
): FastRequest | 'other' | 'malformed' {
  const joined = fields.join('\n');
  const text = joined.length <= KNOWN_BYTES_MAX ? joined : undefined;
  const known = text === undefined ? undefined : requests.get(text);
  // A field with a line feed could imitate several valid ones.
  if (known?.rawHeaders.length === fields.length) return known;
  const pseudo: (string | undefined)[] = [];
  let at = 0;
  for (; fields[at]?.startsWith(':'); at += 2) {
    const position = PSEUDO_HEADERS.indexOf(fields[at] ?? '');
    const value = fields[at + 1] ?? '';
    if (position < 0 || pseudo[position] !== undefined || !VISIBLE.test(value)) return 'malformed';
    pseudo[position] = value;
  }
  const [method, scheme, url, authority] = pseudo;
  if (!method || !areRegular(fields, at)) return 'malformed';
  if (method === 'CONNECT') return authority && !scheme && !url ? 'other' : 'malformed';
  if (!scheme || !(url?.startsWith('/') || (url === '*' && method === 'OPTIONS'))) return 'malformed';
  if (method !== 'GET' || fields.some((name, position) => position % 2 === 0 && FRAMING.has(name)))
    return 'other';
  return { method, url, rawHeaders: fields, httpVersionMajor: 2, text, memo: undefined };
}
