import type { LogEntry } from './entry.ts';
import { type FieldMapping, mapped } from './mapping.ts';
import { entryOfRow, type LogRow, withFieldNames } from './named-fields.ts';

/** Parses a line with one JSON object. If it is malformed, returns the reason as a string. */
export function parseJsonLine(line: string, defaultHost: string, mapping?: FieldMapping): LogEntry | string {
  let parsed: unknown;
  try {
    // Apache, and nginx without `escape=json`, write bytes as `\xHH`, which JSON does not allow.
    parsed = JSON.parse(
      line.replace(/\\\\|\\x([0-9a-f]{2})/gi, (found, hex?: string) => (hex ? jsonOfByte(hex) : found)),
    );
  } catch {
    return 'not JSON';
  }
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed)) return 'not a JSON object';
  const row = mapping ? mapped(parsed as LogRow, mapping) : (parsed as LogRow);
  const entry = typeof row === 'string' ? row : entryOfRow(row, defaultHost);
  return typeof entry === 'string' ? withFieldNames(entry, namesIn(parsed)) : entry;
}

/** Returns the names of the fields, and those of one nested level with dots. */
const namesIn = (row: object): string[] =>
  Object.entries(row).flatMap(([name, value]) =>
    value && typeof value === 'object' ? Object.keys(value).map((inner) => `${name}.${inner}`) : name,
  );

const jsonOfByte = (hex: string): string => (hex < '80' ? `\\u00${hex}` : `%${hex.toUpperCase()}`);
