import { countOf, type LogEntry, toLogEntry } from '../../ingest/logs/formats/entry.ts';
import { parseLine } from '../../ingest/logs/formats/parser.ts';

/** `presage-hit SECONDS CLIENT METHOD STATUS BYTES HOST TARGET`, also after the prefix that syslog writes. */
const HIT = /^(?:[^\]"]*\]: )?presage-hit (\S+) (\S+) (\S+) (\S+) (\S+) (\S+) (\S+)$/;

/** Parses a line in the generated format, or else in a common one. If it is malformed, returns the reason. */
export function parseHitLine(line: string): LogEntry | string {
  const [, seconds, client = '', method = '', status, bytes, host = '', target] = HIT.exec(line) ?? [];
  if (target === undefined) return parseLine(line, '');
  const at = Number(seconds) * 1000;
  const entry = toLogEntry(
    { at, client, method, target, status: countOf(status), bytes: countOf(bytes) },
    '',
  );
  // The port is part of the cache key, so hits must keep it to count for the same resource as misses.
  return typeof entry === 'string' ? entry : { ...entry, host: host.replace(/:443$/, '') };
}
