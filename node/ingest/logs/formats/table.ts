import type { LogEntry } from './entry.ts';
import type { FieldMapping } from './mapping.ts';
import { entryOfRow, knownName, missingField, withFieldNames } from './named-fields.ts';

const SEPARATORS = ['\t', ',', ';', '|'];

/** The layout of a table, such as a CSV file, from its header line. */
export interface LogTable {
  readonly separator: string;
  /** The name of each column as `entryOfRow` knows it; undefined for the others. */
  readonly columns: readonly (string | undefined)[];
}

/** Returns undefined if the line is not a header, and a reason if the header lacks a column. */
export function parseTableHeader(line: string, mapping?: FieldMapping): LogTable | string | undefined {
  if (line.includes('{')) return undefined;
  for (const separator of SEPARATORS) {
    const titles = cellsOf(line.replace(/^#/, ''), separator);
    let known = titles.map((title) => columnOf(title, mapping));
    if (known.filter(Boolean).length < 2) continue;
    const absent = [...(mapping?.keys() ?? [])].find((name) => !titles.includes(name));
    if (absent) return withFieldNames(`the header has no column called ${absent}`, titles);
    // In the logs of the Internet Traffic Archive, `host` is the client.
    if (!known.some((one) => one?.field === 'client'))
      known = known.map((one) => (one?.name === 'host' ? knownName('client') : one));
    const missing = missingField(known);
    if (missing) return withFieldNames(`the header has no column called ${missing}`, titles);
    return { separator, columns: known.map((one) => one?.name) };
  }
  return undefined;
}

/** A mapped column replaces one that has the same meaning by its name. */
function columnOf(title: string, mapping: FieldMapping = new Map()): ReturnType<typeof knownName> {
  const known = knownName(mapping.get(title) ?? title);
  const isReplaced = [...mapping.values()].some((name) => knownName(name)?.field === known?.field);
  return isReplaced && !mapping.has(title) ? undefined : known;
}

/** Parses one row. If it is malformed, returns the reason as a string. */
export function parseTableRow(line: string, table: LogTable, defaultHost: string): LogEntry | string {
  const { separator, columns } = table;
  const cells = cellsOf(line, separator);
  // A separator in an unquoted cell shifts the later ones. Editors drop the tabs at the end of a line.
  const isShifted = cells.slice(columns.length).some(Boolean);
  if (isShifted || (cells.length < columns.length && separator !== '\t'))
    return `${cells.length} cells, but the header has ${columns.length}`;
  const row: Record<string, string | undefined> = {};
  for (const [at, name] of columns.entries()) if (name) row[name] ??= cells[at];
  // Some early HTTP clients omitted the leading slash.
  if (row.url && !/^(?:\/|https?:|-$)/i.test(row.url)) row.url = `/${row.url}`;
  return entryOfRow(row, defaultHost);
}

const QUOTED = / *"([^"]*(?:""[^"]*)*)" */y;

/** Splits a row (RFC 4180). A quote that does not enclose a whole cell is text. */
function cellsOf(line: string, separator: string): string[] {
  const cells: string[] = [];
  for (let at = 0; at <= line.length;) {
    QUOTED.lastIndex = at;
    const quoted = QUOTED.exec(line)?.[1];
    const isQuoted = quoted !== undefined && (line[QUOTED.lastIndex] ?? separator) === separator;
    const next = isQuoted ? QUOTED.lastIndex : line.indexOf(separator, at);
    const end = next < 0 ? line.length : next;
    cells.push((isQuoted ? quoted.replaceAll('""', '"') : line.slice(at, end)).trim());
    at = end + 1;
  }
  return cells;
}
