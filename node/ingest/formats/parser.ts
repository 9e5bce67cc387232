import { parseCombined } from './combined.ts';
import type { LogEntry } from './entry.ts';
import { parseJsonLine } from './json-lines.ts';
import { parseSquid, SQUID_LINE } from './squid.ts';
import { parseTsv, parseTsvHeader } from './tsv.ts';
import { parseW3c, parseW3cHeader } from './w3c.ts';

/** Returns the entry of a line, or the reason why it is malformed. */
type Parse = (line: string, defaultHost: string) => LogEntry | string;

/** Parses a line in any format that needs no header. */
export const parseLine: Parse = (line, defaultHost) => {
  if (line.trimStart().startsWith('{')) return parseJsonLine(line, defaultHost);
  return (SQUID_LINE.test(line) ? parseSquid : parseCombined)(line, defaultHost);
};

/** The parser of each format, until a header has named the columns. */
const PARSERS = {
  auto: parseLine,
  combined: parseCombined,
  json: parseJsonLine,
  squid: parseSquid,
  w3c: () => 'no #Fields line before this one',
  tsv: () => 'no header line with host, time and url',
} satisfies Record<string, Parse>;

export type LogFormat = keyof typeof PARSERS;

/** Returns a parser for the lines of one log, in order. It returns undefined for headers, comments and empty lines. */
export function logParser(
  format: LogFormat,
  defaultHost: string,
): (line: string) => LogEntry | string | undefined {
  let parse: Parse = PARSERS[format];
  return (line) => {
    if (line.trim() === '') return undefined;
    const result = line.startsWith('#') ? undefined : parse(line, defaultHost);
    if (typeof result === 'object') return result;
    const w3c = (format === 'auto' || format === 'w3c') && parseW3cHeader(line);
    const tsv = (format === 'auto' || format === 'tsv') && parseTsvHeader(line);
    if (w3c) parse = (text, host) => parseW3c(text, w3c, host);
    else if (tsv) parse = (text, host) => parseTsv(text, tsv, host);
    else return result;
    return undefined;
  };
}
