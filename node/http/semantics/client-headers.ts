import { PACKED_HEADERS_MAX } from '../../../protocol/replication/client-headers.ts';
import { type Fields, linesOf } from './fields.ts';
import type { RequestLines } from './vary.ts';

/** Last word in the User-Agent of a request that no client has sent, so that an ordinary access log shows it. */
export const PRODUCT = 'Presage';

/** The start of the User-Agent of every browser. Origins treat programs without it otherwise, and no allow list can rely on it. */
export const BROWSER = 'Mozilla/5.0';

/** The headers of a client that Presage repeats in background requests. Accept-Encoding follows from the variant. */
const REPEATED = ['accept', 'accept-charset', 'accept-language', 'origin', 'referer', 'user-agent'];
const OWN_SUFFIX = new RegExp(`(?:^| )${PRODUCT}$`);
const URL_ORIGIN = /^[a-z][a-z\d+.-]*:\/\/[^/?#@]+(?=[/?#]|$)/i;
const LINE = /^([a-z\d.-]+): ([ -~]+)$/;

function repeatedValue(name: string, value: string): string {
  // Keep only the origin of Referer, because the path and query of a page may identify its reader.
  if (name === 'referer') return URL_ORIGIN.exec(value)?.[0].concat('/') ?? '';
  return name === 'user-agent' ? value.replace(OWN_SUFFIX, '') : value;
}

/** Returns the `Replica.clientHeaders` of a request. */
export const clientHeadersOf = (lines: RequestLines): string =>
  packHeaders(REPEATED.map((name) => [name, repeatedValue(name, lines(name).join(', '))]));

/** Returns those of some packed headers that Presage may repeat. */
export function unpackClientHeaders(packed: string): Fields {
  const fields = unpackHeaders(packed);
  return unpackHeaders(clientHeadersOf((name) => linesOf(fields, name)));
}

/** Joins headers into one text. Leaves out those that are empty, are not ASCII, or do not fit. */
export function packHeaders(fields: Fields): string {
  const lines: string[] = [];
  let length = 0;
  for (const [name, value] of fields) {
    const line = value && `${name}: ${value}`;
    if (length + line.length > PACKED_HEADERS_MAX || !LINE.test(line)) continue;
    lines.push(line);
    length += line.length + 1;
  }
  return lines.join('\n');
}

/** Skips malformed lines. */
export const unpackHeaders = (packed: string): Fields =>
  packed.split('\n').flatMap((line) => {
    const [, name, value] = LINE.exec(line) ?? [];
    return name && value ? [[name, value] as const] : [];
  });
