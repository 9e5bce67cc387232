import { countOf, type LogEntry, splitRequestLine, toLogEntry } from './entry.ts';
import { parseTime } from './time.ts';

/** Application and Classic Load Balancers: `[type] time name client target 3×seconds 2×status received sent "request"`. */
const BALANCER =
  /^(?:\w+ )?(?<time>\d{4}-\S+) \S+ (?<client>\S+):\d+ \S+ (?:[-\d.]+ ){3}(?<status>\S+) \S+ \S+ (?<bytes>\S+) "(?<request>[^"]*)"/;
/** S3: `owner bucket [time] client requester id operation key "request" status error sent …`. */
const S3 =
  /^\S+ \S+ \[(?<time>[^\]]{10,48})\] (?<client>\S+) \S+ \S+ [A-Z]\w*\.\S+ \S+ (?:"(?<request>[^"]*)"|-) (?<status>\S+) \S+ (?<bytes>\S+)/;
/** The rest of a line of S3: `size 2×ms "referer" "agent" version id signature cipher authentication host`. */
const S3_TAIL = /^(?: \S+){3} (?:"(?<referer>[^"]*)"|-) (?:"[^"]*"|-)(?:(?: \S+){5} (?<host>\S+))?/;

/** Parses a line of a load balancer or of S3. Returns undefined for other formats, and a reason if it is malformed. */
export function parseAws(line: string, defaultHost: string): LogEntry | string | undefined {
  const match = BALANCER.exec(line) ?? S3.exec(line);
  if (!match?.groups) return undefined;
  const { time = '', client = '', status, bytes } = match.groups;
  const request = splitRequestLine(match.groups.request ?? '');
  if (!request) return 'no valid request line';
  const { referer, host } = S3_TAIL.exec(line.slice(match[0].length))?.groups ?? {};
  const counts = { status: countOf(status), bytes: countOf(bytes) };
  return toLogEntry({ at: parseTime(time), client, host, referer, ...request, ...counts }, defaultHost);
}
