import { METHODS } from 'node:http';
import {
  countOf,
  isClientAddress,
  isLogTime,
  isSiteName,
  isUnknownResult,
  type LogEntry,
  routeOf,
  splitRequestLine,
  toLogEntry,
} from './entry.ts';
import { loggedRangeOf } from './range.ts';
import { parseTime } from './time.ts';

export type LogRow = Readonly<Record<string, unknown>>;

/** A name with dots stands for a field of that name, and for a path into nested objects. */
const names = (list: string) =>
  list.split(/\s+/).map((name) => ({ name, path: name.includes('.') ? name.split('.') : [] }));

/**
 * The names of each field in W3C logs and in the JSON of nginx, Apache, Caddy, Traefik, Envoy, Kong, APISIX,
 * Cloudflare, Fastly, Azure, Akamai, Google Cloud, LanCache and the Elastic Common Schema, in order of preference. General names
 * come last, because log shippers use `@timestamp`, `host` and `path` for themselves.
 */
const NAMES = {
  at: names(`at msec time_iso8601 time_local start_time started_at StartUTC EdgeStartTimestamp reqTimeSec ts time timestamp
    @timestamp datetime date_time beginrequest-utc time-local date`),
  // The sender of the request comes before the peer of the connection, which may be a load balancer.
  client:
    names(`client client_ip request.client_ip client.ip clientip ClientIP ClientHost properties.clientIp cliIP
    http_cf_connecting_ip proxy_protocol_addr forwarded_for http_x_forwarded_for
    x_forwarded_for x-forwarded-for cs(x-forwarded-for) http_x_real_ip c-ip remote_addr remote_ip request.remote_ip
    request.remote_addr downstream_remote_address ClientAddr httpRequest.remoteIp source.ip source.address remote ip
    ip_address`),
  method: names(`request_method method request.method http.request.method RequestMethod ClientRequestMethod
    httpRequest.requestMethod properties.httpMethod reqMethod cs-method http_method verb`),
  /** Path and query as the client sent them. */
  target: names(`request_uri url url.original url.full request.url request.uri RequestPath ClientRequestURI
    httpRequest.requestUrl properties.requestUri cs-uri`),
  requestLine: names('request request_line http_request'),
  /** A path that may have been rewritten, or may be without its query. */
  path: names('uri url.path request.path request_path ClientRequestPath reqPath cs-uri-stem path'),
  query: names(
    'args query_string url.query request.query queryStr cs-uri-query querystring request_query query',
  ),
  host: names(`http_host request.host request.headers.host authority url.domain RequestHost ClientRequestHost reqHost
    x-host-header cs(host) cs(Host) cs-host request_host vhost host server_name`),
  /** These count only if their value looks like the name of a site. */
  site: names('domain site virtual_host'),
  status: names(`status status_code response_code response_status response.status http.response.status_code
    DownstreamStatus EdgeResponseStatus httpRequest.status properties.httpStatusCode statusCode sc-status response code`),
  bytes:
    names(`body_bytes_sent http.response.body.bytes DownstreamContentSize EdgeResponseBodyBytes response_body_size
    bytes bytes_sent response_bytes response_size response_length sent_bytes bytes_out
    response.size EdgeResponseBytes httpRequest.responseSize properties.responseBytes sc-bytes size`),
  referer: names(`referer referrer http_referer http_referrer http.request.referrer request.headers.Referer.0
    request.headers.referer request_Referer ClientRequestReferer httpRequest.referer cs(referer) cs(Referer)
    request_referer properties.referer`),
  range: names(`range http_range request.headers.Range.0 request.headers.range request_Range request_range
    RequestHeaders.range cs(range) sc-range-start`),
  contentRange:
    names(`content_range sent_http_content_range resp_headers.Content-Range.0 response.headers.content-range
    downstream_Content-Range ResponseHeaders.content-range sc(content-range)`),
  cache: names(
    'cache upstream_cache_status cache_status CacheCacheStatus response_state properties.cacheStatus',
  ),
  /** 0 if Akamai may not store the response. Its `cacheStatus` is 0 for a miss too. */
  isCacheable: names('cacheable'),
  /** False at a shield. */
  isEdge: names('fastly_is_edge properties.isReceivedFromClient'),
};

type LogField = keyof typeof NAMES;

const isTarget = (text: string): boolean => /^(?:\/|https?:\/\/)/i.test(text);
const isMethod = (text: string): boolean => METHODS.includes(text.toUpperCase());

/** What the values of a field look like. Logs use one name for different things, such as `status` for `HIT` or for 200. */
const SHAPES: Partial<Record<LogField, (text: string) => boolean>> = {
  at: (text) => text[2] === ':' || isLogTime(parseTime(text)),
  client: isClientAddress,
  method: isMethod,
  target: isTarget,
  requestLine: (text) => text.includes('/'),
  path: isTarget,
  status: (text) => /^\d{3}\b/.test(text),
  bytes: (text) => countOf(text) >= 0,
};

/** Maximum length of the list of fields in a reason, characters. */
const LISTED_LENGTH_MAX = 400;

/** Adds the names that a line has to the reason for its refusal, so that the operator can map them. */
export function withFieldNames(reason: string, seen: readonly string[]): string {
  const list = seen.join(', ').replace(/[^ -~]/g, '?') || 'none';
  return `${reason}; fields for --format: ${list.slice(0, LISTED_LENGTH_MAX)}${list.length > LISTED_LENGTH_MAX ? '…' : ''}`;
}

const folded = (name: string): string => name.toLowerCase().replace(/[^a-z\d]/g, '');
const KNOWN = new Map(
  Object.entries(NAMES).flatMap(([field, list]) =>
    list.map(({ name }) => [folded(name), { name, field: field as LogField }] as const),
  ),
);

/** Returns the known name that a column title such as `Client IP` stands for, and its field. */
export const knownName = (title: string) => KNOWN.get(folded(title));

/** What every log needs: an example of a name, and the fields that can provide it. */
const NEEDED: readonly (readonly [example: string, fields: readonly LogField[]])[] = [
  ['time', ['at']],
  ['client', ['client']],
  ['url', ['target', 'requestLine', 'path']],
];

/** Returns a name for the first needed field that is not among `known`. */
export const missingField = (known: readonly ReturnType<typeof knownName>[]): string | undefined =>
  NEEDED.find(([, fields]) => !known.some((one) => one && fields.includes(one.field)))?.[0];

/** Converts the fields of a JSON line or of a row. If they are malformed, returns the reason as a string. */
export function entryOfRow(row: LogRow, defaultHost: string): LogEntry | string {
  const requestLine = pick(row, 'requestLine');
  const request = requestLine?.startsWith('/')
    ? { method: 'GET', target: requestLine }
    : splitRequestLine(requestLine ?? '');
  const bareMethod = [requestLine ?? ''].find(isMethod);
  // If the request line is garbage, a field called `path` is no substitute: it may name the log file.
  const isGarbage = typeof row.request === 'string' && !bareMethod && pick(row, 'path') === row.path;
  const targets = [pick(row, 'target'), request?.target];
  const logged =
    targets.find((text) => text && isTarget(text)) ??
    (isGarbage ? undefined : pathAndQuery(row)) ??
    targets.find(Boolean);
  if (logged === undefined) return 'no URL';
  const host = pick(row, 'host') ?? [...valuesOf(row, 'site')].find(isSiteName);
  // A request line is what the client has sent, so a slash is never missing there.
  const target = logged === request?.target ? logged : withSlash(logged, host);
  const result = pick(row, 'cache');
  const time = timeOf(row);
  const at = parseTime(time);
  if (time !== '' && Number.isNaN(at))
    return `no valid time: ${time.slice(0, 48)}; expected ISO 8601, such as 2015-05-17T10:05:03Z, or Unix time`;
  const status = countOf(pick(row, 'status'));
  const entry = toLogEntry(
    {
      at,
      client: pick(row, 'client') ?? '',
      method: pick(row, 'method') ?? request?.method ?? bareMethod ?? 'GET',
      target,
      host,
      status,
      bytes: countOf(pick(row, 'bytes')),
      referer: pick(row, 'referer'),
      range: status === 206 ? loggedRangeOf(pick(row, 'range'), pick(row, 'contentRange')) : undefined,
      route: isFalse(row, 'isEdge') ? 'shield' : isFalse(row, 'isCacheable') ? 'bypass' : routeOf(result),
    },
    defaultHost,
  );
  return typeof entry === 'object' && result && isUnknownResult(result)
    ? { ...entry, unknownResult: result }
    : entry;
}

const isFalse = (row: LogRow, field: LogField): boolean => /^(?:false|0)$/i.test(pick(row, field) ?? '');

/** Completes a path that Akamai or apt-cacher-ng has logged. `*`, `host:443` and other schemes are no paths. */
function withSlash(text: string, host: string | undefined): string {
  if (isTarget(text) || /^\*$|^[\w+.-]+:(?:\/\/|\d+$)/.test(text)) return text;
  return host && text.startsWith(`${host}/`) ? text.slice(host.length) : `/${text}`;
}

function timeOf(row: LogRow): string {
  const time = pick(row, 'at') ?? '';
  const date = row.date ?? row['date-local'];
  return time[2] === ':' && typeof date === 'string' ? `${date} ${time}` : time;
}

/** Returns a query under a name that `NAMES` lacks. Without it, different resources would count as one. */
function otherQuery(row: LogRow): string | undefined {
  for (const name in row) {
    const value = row[name];
    if (typeof value === 'string' && /query|args$|params$|\bqs$/i.test(name) && /^\?|^[^\s=]+=/.test(value))
      return value;
  }
  return undefined;
}

function pathAndQuery(row: LogRow): string | undefined {
  const path = pick(row, 'path');
  const query = (pick(row, 'query') ?? otherQuery(row))?.replace(/^\?/, '');
  const target = path && query && !path.includes('?') ? `${path}?${query}` : path;
  // CloudFront escapes the percent signs of a URL once more.
  return 'x-edge-location' in row ? target?.replaceAll('%25', '%') : target;
}

/** Returns the most preferred value that has the shape of its field, or else the most preferred one. */
function pick(row: LogRow, field: LogField): string | undefined {
  let first: string | undefined;
  for (const text of valuesOf(row, field)) {
    if (SHAPES[field]?.(text) ?? true) return text;
    first ??= text;
  }
  return first;
}

function* valuesOf(row: LogRow, field: LogField): Generator<string> {
  for (const { name, path } of NAMES[field]) {
    const value = row[name] ?? path.reduce(member, row);
    if (value !== undefined && typeof value !== 'object' && value !== '' && value !== '-')
      yield String(value);
  }
}

export const member = (value: unknown, name: string): unknown =>
  typeof value === 'object' && value !== null ? (value as LogRow)[name] : undefined;
