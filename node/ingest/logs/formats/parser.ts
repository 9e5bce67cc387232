import { parseAws } from './aws.ts';
import { NOT_COMBINED, parseCombined } from './combined.ts';
import type { LogEntry } from './entry.ts';
import { parseHaproxy } from './haproxy.ts';
import { parseJsonLine } from './json-lines.ts';
import type { LogFormat } from './names.ts';
import { parseSquid, SQUID_LINE } from './squid.ts';
import { parseTableHeader, parseTableRow } from './table.ts';
import { parseW3c, parseW3cHeader } from './w3c.ts';

/** Returns the entry of a line, or the reason why it is malformed. */
type Parse = (line: string, defaultHost: string) => LogEntry | string;

const UNKNOWN = 'not in a known log format';
const ISO_TIME = /\d{4}-\d\d-\d\dT\S{8,24}/.source;
/** What programs that collect logs put before each line. */
const PREFIX = new RegExp(
  [
    // `docker compose logs`, perhaps in color, and `kubectl logs --prefix`
    /^(?:(?:.\[\d+m)?[\w.@-]+ +\|(?:.\[0m)? (?:.\[0m)?|\[pod\/\S+\] )?/.source,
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
  const result = parseCombined(line, defaultHost);
  if (result !== NOT_COMBINED) return result;
  return parseAws(line, defaultHost) ?? parseHaproxy(line, defaultHost) ?? UNKNOWN;
});

const noHeader = () => 'no header line with time, client and url before this one';

/** The parser of each format, until a header has named the columns. */
const PARSERS: Readonly<Record<LogFormat, Parse>> = {
  auto: parseLine,
  combined: behindPrefix(parseCombined),
  json: behindPrefix(parseJsonLine),
  squid: behindPrefix(parseSquid),
  aws: (line, host) => parseAws(line, host) ?? 'not a line of an AWS load balancer or of S3',
  haproxy: behindPrefix((line, host) => parseHaproxy(line, host) ?? 'not a line of `option httplog`'),
  w3c: () => 'no #Fields line before this one',
  csv: noHeader,
  tsv: noHeader,
};

/** Returns a parser for the lines of one log, in order. It returns undefined for headers, comments and empty lines. */
export function logParser(
  format: LogFormat,
  defaultHost: string,
): (line: string) => LogEntry | string | undefined {
  let parse = PARSERS[format];
  return (line) => {
    if (BLANK.test(line)) return undefined;
    const result = line.startsWith('#') ? undefined : parse(line, defaultHost);
    if (typeof result === 'object') return result;
    const w3c = (format === 'auto' || format === 'w3c') && parseW3cHeader(line);
    const table = ['auto', 'csv', 'tsv'].includes(format) && parseTableHeader(line);
    if (w3c) parse = (text, host) => parseW3c(text, w3c, host);
    else if (typeof table === 'object') parse = (text, host) => parseTableRow(text, table, host);
    else return result && (table || result);
    return undefined;
  };
}
