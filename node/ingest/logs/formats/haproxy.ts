import { isIP } from 'node:net';
import { isSiteName, type LogEntry, senderOf, splitRequestLine, toLogEntry } from './entry.ts';
import { parseTime } from './time.ts';

/** `client:port [time] frontend server timers status bytes 2×cookie state connections queues {headers} "request"` */
const HTTP_LOG =
  /^(?<client>\S+):\d+ \[(?<time>[^\]]{10,48})\] \S+ \S+ [-+\d/]+ (?<status>-?\d+) \+?(?<bytes>\d+)(?: \S+){5} (?:\{(?<captured>[^}]*)\} )?(?:\{[^}]*\} )?"(?<request>[^"]*)"/;

/** Parses a line of `option httplog`. Returns undefined for other formats, and a reason if it is malformed. */
export function parseHaproxy(line: string, defaultHost: string): LogEntry | string | undefined {
  const { client = '', time, status, bytes, captured, request = '' } = HTTP_LOG.exec(line)?.groups ?? {};
  if (time === undefined) return undefined;
  // HAProxy escapes bytes as `#HH`.
  const parts = splitRequestLine(request.replace(/#([0-9A-F]{2})/g, '%$1'));
  if (!parts) return 'no valid request line';
  if (Number(status) < 0) return 'the request got no response';
  // The log does not name the captured headers. An address with a port is a Host, because proxies forward none.
  const values = captured?.split('|') ?? [];
  const host = values.find(isSiteName);
  const forwarded = values.flatMap((value) => value.split(',', 1)).findLast(isIP);
  const counts = { status: Number(status), bytes: Number(bytes) };
  return toLogEntry(
    { at: parseTime(time), client: senderOf(client, forwarded), host, ...parts, ...counts },
    defaultHost,
  );
}
