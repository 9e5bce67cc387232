import { escapeBytes } from '../../../../protocol/sites/key.ts';
import {
  countOf,
  isClientAddress,
  isSiteName,
  type LogEntry,
  routeOf,
  senderOf,
  splitRequestLine,
  toLogEntry,
} from './entry.ts';
import { loggedRangeIn } from './range.ts';
import { parseTime } from './time.ts';

/**
 * Common and combined log of Apache and nginx, also with the virtual host in front (`vhost_combined`), or anywhere
 * between the client and the request:
 * `[vhost[:port] ]client ident user [day/Mon/year:h:m:s zone] "METHOD target HTTP/x" status bytes["referer" "agent"]`.
 */

/** The time, and the quote that opens the request. A user name cannot imitate them, because its quotes are escaped. */
const TIME = / \[([^[\]]{10,48})\] (?:"?([\w.:-]{1,260})"? )?"/;
const TAIL = /^" (\d{3}|-) (\d{1,16}|-)(?!\S)(?: "((?:[^"\\]|\\.)*)"(?: "(?:[^"\\]|\\.)*"(.*))?)?/;
/** In the format `main` of nginx, X-Forwarded-For follows the user agent. */
const FORWARDED = /^ "([\da-f.:]+)[,"]/i;

export const NOT_COMBINED = 'not a combined log line';

/** Parses one line. If it is malformed, returns the reason as a string. */
export function parseCombined(line: string, defaultHost: string): LogEntry | string {
  const time = TIME.exec(line);
  const parties = time && partiesOf(line.slice(0, time.index));
  if (!parties) return NOT_COMBINED;
  const open = time.index + time[0].length;
  const close = unescapedIndex(line, '"', open);
  if (close < 0) return 'the request has no closing quote';
  const tail = TAIL.exec(line.slice(close, close + 10_000));
  if (!tail) return 'no status after the request';
  const request = splitRequestLine(line.slice(open, close));
  if (!request) return 'no valid request line';
  return toLogEntry(
    {
      at: parseTime(time[1] ?? ''),
      client: senderOf(parties.client, FORWARDED.exec(tail[4] ?? '')?.[1]),
      route: routeOf(tail[4]),
      method: request.method,
      target: unescaped(request.target),
      host: parties.host ?? [time[2] ?? ''].find(isSiteName),
      status: countOf(tail[1]),
      bytes: countOf(tail[2]),
      referer: tail[3] && unescaped(tail[3]),
      range: tail[1] === '206' ? loggedRangeIn(tail[4]) : undefined,
    },
    defaultHost,
  );
}

/**
 * Finds the client and the virtual host in the text before the time. The number of words does not show whether there is
 * a virtual host, because a user name may have blanks. Returns undefined if neither reading is certain.
 */
function partiesOf(text: string): { client: string; host?: string | undefined } | undefined {
  const words = text.trimStart().replaceAll(', ', ',').split(' ', 4);
  const [first = '', second = '', third, fourth] = words;
  if (third === undefined) return undefined;
  if (fourth !== undefined && isClientAddress(second)) return { host: first, client: second };
  // Nobody logs an identity any more, so any name with a dot in its place is a site.
  if (isClientAddress(first))
    return {
      client: first,
      host:
        /^[\w-]+\.[\w.:-]+$/.test(second) && !isClientAddress(second)
          ? second
          : words.slice(2).find(isSiteName),
    };
  if (fourth === undefined || (second === '-' && third !== '-')) return { client: first };
  return third === '-' ? { host: first, client: second } : undefined;
}

/** Returns the index of the next `text` that no backslash escapes, or −1. */
export function unescapedIndex(line: string, text: string, from: number): number {
  for (let at = line.indexOf(text, from); at >= 0; at = line.indexOf(text, at + 1)) {
    let slashes = 0;
    while (line[at - 1 - slashes] === '\\') slashes += 1;
    if (slashes % 2 === 0) return at;
  }
  return -1;
}

const CONTROLS: Readonly<Record<string, string>> = { b: '\b', n: '\n', r: '\r', t: '\t', v: '\v' };

/** Decodes the escapes of Apache and nginx in a URL. `\xHH` is a byte, so beyond ASCII it becomes `%HH`. */
export const unescaped = (text: string): string =>
  text.replace(/\\(x[0-9a-fA-F]{2}|["\\bnrtv])/g, (_, code: string) =>
    code.length === 1 ? (CONTROLS[code] ?? code) : escapeBytes(String.fromCharCode(Number(`0${code}`))),
  );
