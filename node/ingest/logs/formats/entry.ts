import { isIP } from 'node:net';
import { addressBytes, isPrivateAddress } from '../../../../protocol/core/networks.ts';
import { escapeText } from '../../../../protocol/sites/key.ts';
import { plainAddress } from '../../../platform/address.ts';
import type { LoggedRange } from './range.ts';

/** One request in an access log. */
export interface LogEntry {
  /** Time of the request, Unix ms. */
  readonly at: number;
  /** Address or name of the client, without a port. */
  readonly client: string;
  /** Upper case. */
  readonly method: string;
  /** Path and query, beginning with `/`. */
  readonly url: string;
  /** Lower case, without port. Empty if neither the line nor the options name a host. */
  readonly host: string;
  /** HTTP status; 0 if it was not logged. */
  readonly status: number;
  /** Size of the response body; 0 if it was not logged. */
  readonly bytes: number;
  readonly referer?: string;
  /** Only for status 206, and if it was logged. */
  readonly range?: LoggedRange;
  /** Set if the log says that the request bypassed the cache, or that it came from another cache of the same CDN. */
  readonly route?: 'bypass' | 'shield';
  /** The cache result, if its meaning is unknown. */
  readonly unknownResult?: string;
}

/** Returns the entry of a line, or the reason why it is malformed. */
export type Parse = (line: string, defaultHost: string) => LogEntry | string;

/** The cache results of nginx, Varnish, Fastly, Cloudflare and Azure for a response that no cache would store. */
const BYPASSED =
  /(?:^|[\s"=])(?:bypass|pass|hitpass|pipe|dynamic|private_nostore|cache_noconfig|config_nocache|uncacheable)(?:$|[\s"]|-(?:wait|cluster))/i;

/** The cache results of a request that a cache has looked up, or of one without a result. */
const CACHED =
  /hit|miss|stale|expired|updating|revalidat|refresh|fetch|error|redirect|synth|^(?:none|unknown|n\/a|\d+)$/i;

/** Whether the text of a field for cache results has a meaning that Presage does not know. */
export const isUnknownResult = (text: string): boolean => !CACHED.test(text) && !BYPASSED.test(text);

/** Returns the route that a cache result stands for, also among other fields. */
export const routeOf = (text = ''): LogEntry['route'] => (BYPASSED.test(text) ? 'bypass' : undefined);

/** Maximum length of a URL, characters. */
const URL_LENGTH_MAX = 8192;
const CLIENT_LENGTH_MAX = 255;
/** From 1980 to 2200: anything else is a misread field. */
const AT_MIN = 315_532_800_000;
const AT_MAX = 7_258_118_400_000;
export const isLogTime = (at: number): boolean => at >= AT_MIN && at <= AT_MAX;

const METHOD = /^[A-Z][A-Z-]{0,31}$/;
// biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern is meant to find control characters
const UNPRINTABLE = /[\u0000-\u0020\u007f]/;
const UNPRINTABLES = new RegExp(UNPRINTABLE, 'g');
const HOST = /^[a-z0-9._-]{1,253}$|^\[[0-9a-f:.]{2,45}\]$/;

/** A host name that ends in a country code or a common top-level domain. User names such as `jane.doe` do not. */
const SITE_NAME =
  /^(?:[a-z\d-]{1,63}\.){1,8}(?:[a-z]{2}|com|net|org|edu|gov|info|biz|app|dev|shop|site|online|xyz|cloud|example|test|local)(?::\d+)?$/i;

/** Whether a field of unknown meaning is the name of a site. */
export const isSiteName = (text: string): boolean => SITE_NAME.test(text);

/** The fields of a line before they are checked. */
export interface RawLogEntry {
  readonly at: number;
  readonly client: string;
  readonly method: string;
  /** Path and query, or a whole URL. */
  readonly target: string;
  readonly host?: string | undefined;
  readonly status: number;
  readonly bytes: number;
  readonly referer?: string | undefined;
  readonly range?: LoggedRange | undefined;
  readonly route?: LogEntry['route'];
}

/** Validates and normalizes the fields of a line. If they are malformed, returns the reason as a string. */
export function toLogEntry(raw: RawLogEntry, defaultHost: string): LogEntry | string {
  const { at, status, bytes } = raw;
  const client = clientOf(raw.client);
  if (!isLogTime(at)) return 'no valid time';
  if (client === '' || client.length > CLIENT_LENGTH_MAX || UNPRINTABLE.test(client))
    return 'no valid client';
  const method = raw.method.toUpperCase();
  if (!METHOD.test(method)) return 'no valid method';
  let url = escapeText(raw.target);
  let host = raw.host ?? '';
  if (!url.startsWith('/')) {
    const [, authority, path] = /^https?:\/\/([^/?#]+)(.*)$/is.exec(url) ?? [];
    if (authority === undefined) return 'no valid URL';
    host = authority;
    url = path === undefined || path === '' ? '/' : path.startsWith('/') ? path : `/${path}`;
  }
  const hash = url.indexOf('#');
  if (hash >= 0) url = url.slice(0, hash);
  if (UNPRINTABLE.test(url)) url = url.replace(UNPRINTABLES, encodeURIComponent);
  if (url.length > URL_LENGTH_MAX) return 'the URL is too long';
  if (!Number.isInteger(status) || status < 0 || status > 999) return 'no valid status';
  if (!Number.isSafeInteger(bytes) || bytes < 0) return 'no valid size';
  host = hostOf(host === '' || host === '-' ? defaultHost : host);
  if (host !== '' && !HOST.test(host)) return 'no valid host name';
  const { referer, route, range } = raw;
  const hasReferer =
    referer !== undefined && referer !== '' && referer !== '-' && referer.length <= URL_LENGTH_MAX;
  const entry = { at: Math.round(at), client, method, url, host, status, bytes, ...(route && { route }) };
  const placed = range && status === 206 ? { ...entry, range } : entry;
  return hasReferer ? { ...placed, referer } : placed;
}

/** Lower case, without port and final dot. */
const hostOf = (authority: string): string => authority.toLowerCase().replace(/:\d+$/, '').replace(/\.$/, '');

/** Returns the first of a list of forwarded addresses, without quotes, brackets and port. */
export function clientOf(text: string): string {
  const [, first = ''] = /^[" ]*([^", ]*)/.exec(text) ?? [];
  const [, v6, v4] = /^\[(.+)\](?::\d+)?$|^(?:::ffff:)?(\d+\.[\d.]+)(?::\d+)?$/.exec(first) ?? [];
  return v4 ?? plainAddress(v6 ?? first);
}

export const isClientAddress = (text: string): boolean => isIP(clientOf(text)) !== 0;

const isLocal = (text: string): boolean =>
  text.startsWith('unix:') || isPrivateAddress(addressBytes(clientOf(text)));

/**
 * Returns the forwarded address if there is one, and otherwise the peer of the connection. A private address behind a
 * public one is that of an office behind its proxy, and tells no region.
 */
export const senderOf = (peer: string, forwarded = ''): string =>
  isIP(forwarded) !== 0 && (!isLocal(forwarded) || isLocal(peer)) ? forwarded : peer;

/** Parses a status or size: 0 if it was not logged, and `NaN` if it is not a decimal number. */
export function countOf(text = ''): number {
  if (text === '' || text === '-') return 0;
  // Data frames write `200.0` in a column with gaps. `1.000` could be a thousand.
  return /^\d+(?:\.0)?$/.test(text) ? Number(text) : Number.NaN;
}

/** Splits `METHOD target HTTP/x`. The target may have blanks, and the version may be missing. */
export function splitRequestLine(line: string): { method: string; target: string } | undefined {
  const first = line.indexOf(' ');
  const last = line.lastIndexOf(' HTTP/');
  if (first <= 0) return undefined;
  return {
    method: line.slice(0, first),
    target: line.slice(first + 1, last > first ? last : undefined).trim(),
  };
}
