import { parseAws } from './aws.ts';
import { NOT_COMBINED, parseCombined } from './combined.ts';
import { isClientAddress, type LogEntry, type Parse } from './entry.ts';
import { ENVOY_LINE, parseEnvoy } from './envoy.ts';
import { parseHaproxy } from './haproxy.ts';
import { parseJsonLine } from './json-lines.ts';
import { parseMapping } from './mapping.ts';
import { isNamedFormat, type LogFormat, type NamedFormat } from './names.ts';
import { NEXUS_LINE, parseArtifactory, parseNexus } from './repositories.ts';
import { parseSquid, SQUID_LINE } from './squid.ts';
import { parseTableHeader, parseTableRow } from './table.ts';
import { templateParser } from './template.ts';
import { parseW3c, parseW3cHeader } from './w3c.ts';

const BUNNY_LINE = /^[A-Z_-]*\|\d{3}\|\d{13}\|/;
const parseBunny = templateParser('$cache|$status|$msec|$bytes_sent|$zone|$remote_addr|$http_referer|$url|');
const LANCACHE_LINE = /^\[[^\]\s]*\] \S+ \/ /;
const LANCACHE =
  '[$cacheidentifier] $remote_addr / $http_x_forwarded_for - $remote_user [$time_local] "$request" $status ' +
  '$body_bytes_sent "$http_referer" "$http_user_agent" "$upstream_cache_status" "$host"';
const parseLanCacheWhole = templateParser(LANCACHE);
const parseLanCacheRange = templateParser(`${LANCACHE} "$http_range"`);
const parseLanCache: Parse = (line, host) =>
  (line.includes(' "bytes=') ? parseLanCacheRange : parseLanCacheWhole)(line, host);
/** Nginx Proxy Manager has one format for proxy hosts, and a shorter one for redirections. */
const PROXY_MANAGER_LINE = /^\[[^\]]{26}\] [^"]+"[^"]*" \[Client /;
const proxyManagerParser = (upstream: string): Parse =>
  templateParser(
    `[$time_local] ${upstream}$status - $request_method $scheme $host "$request_uri" [Client $remote_addr] ` +
      '[Length $body_bytes_sent] [$details] "$http_user_agent" "$http_referer"',
  );
const parseProxyHost = proxyManagerParser('$upstream_cache_status $upstream_status ');
const parseRedirectionHost = proxyManagerParser('');
const parseProxyManager: Parse = (line, host) =>
  (/^[^\]]*\] \d/.test(line) ? parseRedirectionHost : parseProxyHost)(line, host);

const UNKNOWN = 'not in a known log format';
const ISO_TIME = /\d{4}-\d\d-\d\dT\S{8,24}/.source;
/** What programs that collect logs put before each line. */
const PREFIX = new RegExp(
  [
    // `docker compose logs`, perhaps in color, and `kubectl logs --prefix`
    /^(?:(?:.\[\d+m)?[\w.@-]+ +\|(?:.\[0m)? (?:.\[0m)?|\[pod\/\S+\] )?/.source,
    // The priority of syslog, which Fastly also writes to files
    /(?:<\d{1,3}>)?/.source,
    // A file of syslog or `journalctl`, and the timestamps of container runtimes
    `(?:(?:\\w{3} [ \\d]\\d [\\d:]{8}|${ISO_TIME}) (?:\\S+ )?[\\w./-]+(?:\\[\\d+\\])?: |${ISO_TIME} (?:std\\w{3} F )?)?`,
  ].join(''),
);
/** A line without content, or the line by which Excel announces the separator of a table. */
const BLANK = /^(?:[\s,;"]*|sep=.)$/;

/** Lets a parser read a line that has a prefix. The whole line comes first, because it may start with a time. */
const behindPrefix =
  (parse: Parse): Parse =>
  (line, defaultHost) => {
    const result = parse(line, defaultHost);
    const length = typeof result === 'string' ? (PREFIX.exec(line)?.[0].length ?? 0) : 0;
    return length > 0 ? parse(line.slice(length), defaultHost) : result;
  };

/** Parses a line in any format that needs no header. */
export const parseLine: Parse = behindPrefix((line, defaultHost) => {
  if (line.trimStart().startsWith('{')) return parseJsonLine(line, defaultHost);
  if (SQUID_LINE.test(line)) return parseSquid(line, defaultHost);
  if (ENVOY_LINE.test(line)) return parseEnvoy(line, defaultHost);
  if (BUNNY_LINE.test(line)) return parseBunny(line, defaultHost);
  if (LANCACHE_LINE.test(line)) return parseLanCache(line, defaultHost);
  if (PROXY_MANAGER_LINE.test(line)) return parseProxyManager(line, defaultHost);
  if (NEXUS_LINE.test(line) && isClientAddress(line)) return parseNexus(line, defaultHost);
  const result = parseCombined(line, defaultHost);
  if (result !== NOT_COMBINED) return result;
  return (
    parseAws(line, defaultHost) ??
    parseHaproxy(line, defaultHost) ??
    parseArtifactory(line, defaultHost) ??
    UNKNOWN
  );
});

const noHeader = () => 'no header line with time, client and url before this one';

/** The parser of each format, until a header has named the columns. */
const PARSERS: Readonly<Record<NamedFormat, Parse>> = {
  auto: parseLine,
  combined: behindPrefix(parseCombined),
  json: behindPrefix(parseJsonLine),
  squid: behindPrefix(parseSquid),
  aws: (line, host) => parseAws(line, host) ?? 'not a line of an AWS load balancer or of S3',
  haproxy: behindPrefix((line, host) => parseHaproxy(line, host) ?? 'not a line of `option httplog`'),
  envoy: behindPrefix(parseEnvoy),
  bunny: parseBunny,
  lancache: behindPrefix(parseLanCache),
  'nginx-proxy-manager': behindPrefix(parseProxyManager),
  nexus: behindPrefix(parseNexus),
  artifactory: behindPrefix(
    (line, host) => parseArtifactory(line, host) ?? 'not a line of the request log of Artifactory',
  ),
  w3c: () => 'no #Fields line before this one',
  csv: noHeader,
  tsv: noHeader,
};

/** Returns a parser for the lines of one log, in order. It returns undefined for headers, comments and empty lines. */
export function logParser(
  format: LogFormat,
  defaultHost: string,
): (line: string) => LogEntry | string | undefined {
  const mapping = isNamedFormat(format) || format.includes('$') ? undefined : parseMapping(format);
  let parse = isNamedFormat(format)
    ? PARSERS[format]
    : behindPrefix(mapping ? (line, host) => parseJsonLine(line, host, mapping) : templateParser(format));
  return (line) => {
    if (BLANK.test(line)) return undefined;
    const result = line.startsWith('#') ? undefined : parse(line, defaultHost);
    if (typeof result === 'object') return result;
    const w3c = (format === 'auto' || format === 'w3c') && parseW3cHeader(line);
    const table = (mapping || ['auto', 'csv', 'tsv'].includes(format)) && parseTableHeader(line, mapping);
    if (w3c) parse = (text, host) => parseW3c(text, w3c, host);
    else if (typeof table === 'object') parse = (text, host) => parseTableRow(text, table, host);
    else return result && (table || result);
    return undefined;
  };
}
