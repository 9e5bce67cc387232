import { type LogEntry, splitRequestLine, toLogEntry } from './entry.ts';
import { parseTime } from './time.ts';

/** The default format of Envoy. It has no client but the forwarded one. */
export const ENVOY_LINE = /^\[\d{4}-\d\d-\d\dT[\d:.]+Z\] "/;
const ENVOY =
  /^\[(?<time>\S+)\] "(?<request>[^"]*)" (?<status>\d+) \S+ \d+ (?<bytes>\d+) \S+ \S+ "(?<client>[^"]*)" ".*" "[^"]*" "(?<host>[^"]*)" "[^"]*"\s*$/;

export function parseEnvoy(line: string, defaultHost: string): LogEntry | string {
  const { time = '', request = '', status, bytes, client = '', host } = ENVOY.exec(line)?.groups ?? {};
  const parts = splitRequestLine(request);
  if (!parts) return 'not a line of the default format of Envoy';
  const counts = { status: Number(status), bytes: Number(bytes) };
  return toLogEntry({ at: parseTime(time), client, host, ...parts, ...counts }, defaultHost);
}
