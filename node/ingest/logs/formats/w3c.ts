import type { LogEntry } from './entry.ts';
import { entryOfRow } from './named-fields.ts';

/** Returns the column names in the `#Fields` line of a W3C extended log (CloudFront, IIS); undefined for other lines. */
export const parseW3cHeader = (line: string): string[] | undefined =>
  line.startsWith('#Fields:') ? line.slice('#Fields:'.length).trim().toLowerCase().split(/\s+/) : undefined;

/** Parses one line. If it is malformed, returns the reason as a string. */
export function parseW3c(line: string, columns: readonly string[], defaultHost: string): LogEntry | string {
  const cells = line.includes('\t') ? line.split('\t') : wordsOf(line, columns);
  if (cells.length !== columns.length) return `${cells.length} fields, but #Fields names ${columns.length}`;
  return entryOfRow(Object.fromEntries(cells.map((cell, at) => [columns[at], unquoted(cell)])), defaultHost);
}

function wordsOf(line: string, columns: readonly string[]): string[] {
  const words: string[] = line.match(/(?:"[^"]*")+(?= |$)|[^ ]+/g) ?? [];
  // IIS Advanced Logging writes these times with a blank, but without quotes.
  for (const [at, name] of columns.entries())
    if (name.endsWith('request-utc') && /^\d{4}-\d\d-\d\d$/.test(words[at] ?? ''))
      words.splice(at, 2, `${words[at]} ${words[at + 1]}`);
  return words;
}

const unquoted = (cell: string): string =>
  /^".*"$/.test(cell) ? cell.slice(1, -1).replaceAll('""', '"') : cell;
