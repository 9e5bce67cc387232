import { countOf, type LogEntry, toLogEntry } from './entry.ts';
import { parseTime } from './time.ts';

/**
 * Column indices by name, from the header line of a tab-separated log. The names follow the NASA log of the Internet
 * Traffic Archive: host (the client), logname, time (Unix seconds), method, url, response, bytes, referer, useragent.
 */
export type TsvColumns = Readonly<Record<string, number>>;

const NEEDED = ['host', 'time', 'url'];

/** Columns of a header line; `undefined` if it is not one. */
export function parseTsvHeader(line: string): TsvColumns | undefined {
  const names = line.split('\t').map((name) => name.trim().toLowerCase());
  if (!NEEDED.every((name) => names.includes(name))) return undefined;
  return Object.fromEntries(names.map((name, index) => [name, index]));
}

/** Parses one line. If it is malformed, returns the reason as a string. */
export function parseTsv(line: string, columns: TsvColumns, defaultHost: string): LogEntry | string {
  const parts = line.split('\t');
  const cell = (name: string): string => {
    const index = columns[name];
    return index === undefined ? '' : (parts[index] ?? '');
  };
  const url = cell('url');
  if (url === '' || url === '-') return 'no URL';
  return toLogEntry(
    {
      at: parseTime(cell('time')),
      client: cell('host'),
      method: cell('method') || 'GET',
      // Some early HTTP clients omitted the leading slash.
      target: url.startsWith('/') || /^https?:/i.test(url) ? url : `/${url}`,
      host: cell('vhost'),
      status: countOf(cell('response') || cell('status')),
      bytes: countOf(cell('bytes')),
      referer: cell('referer'),
    },
    defaultHost,
  );
}
