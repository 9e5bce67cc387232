import { type LogEntry, toLogEntry } from './entry.ts';
import { parseTime } from './time.ts';

/** Native log of Squid and Apache Traffic Server: `time elapsed client result/status bytes method URL …`. */
export const SQUID_LINE = /^(\d+(?:\.\d+)?) +-?\d+ (\S+) \w+\/(\d{3}) (\d+) (\S+) (\S+) /;

/** Parses one line. If it is malformed, returns the reason as a string. */
export function parseSquid(line: string, defaultHost: string): LogEntry | string {
  const [, time, client = '', status, bytes, method = '', target = ''] = SQUID_LINE.exec(line) ?? [];
  if (time === undefined) return 'not a Squid log line';
  return toLogEntry(
    { at: parseTime(time), client, method, target, status: Number(status), bytes: Number(bytes) },
    defaultHost,
  );
}
