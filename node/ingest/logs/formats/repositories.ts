import { countOf, isClientAddress, type LogEntry, type Parse, toLogEntry } from './entry.ts';
import { templateParser } from './template.ts';
import { parseTime } from './time.ts';

/** The status and three numbers. Only the thread at the end tells a line of Nexus from an extended combined one. */
export const NEXUS_LINE = /" \d{3} [-\d]+ [-\d]+ \d+ "[^"]*" \[/;
const REQUEST_LENGTH = /" \d{3} [-\d]+ [-\d]+ \d+ "/;

const nexusParser = (numbers: string): Parse =>
  templateParser(`$remote_addr $user [$time_local] "$request" $status ${numbers} "`);
const parseWithLength = nexusParser('$content_length $body_bytes_sent $elapsed');
const parseWithoutLength = nexusParser('$body_bytes_sent $elapsed');

/** Parses a line of `request.log` of Nexus Repository. Newer versions log the size of the request before that of the response. */
export const parseNexus: Parse = (line, defaultHost) => {
  // Refuse any other first word. A prefix such as that of `docker compose logs` would pass for the client.
  if (!isClientAddress(line)) return 'no valid client';
  return (REQUEST_LENGTH.test(line) ? parseWithLength : parseWithoutLength)(line, defaultHost);
};

/** Artifactory 7: `time|trace|client|user|method|path|status|received|sent|ms|agent`. */
const ARTIFACTORY_7 =
  /^(?<time>\d{4}-[^|]{15,30})\|\w*\|(?<client>[^|]+)\|[^|]*\|(?<method>[A-Z]+)\|\/?(?<path>[^|]*)\|(?<status>\d{3})\|-?\d+\|(?<bytes>-?\d+)\|/;
/** Artifactory 6: `time|ms|REQUEST|client|user|method|path|protocol|status|size`. */
const ARTIFACTORY_6 =
  /^(?<time>\d{14})\|\d+\|REQUEST\|(?<client>[^|]+)\|[^|]*\|(?<method>[A-Z]+)\|\/?(?<path>[^|]*)\|[^|]*\|(?<status>\d{3})\|(?<bytes>-?\d+)/;
const BARE_TIME = /^(\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)$/;

/** Parses a line of Artifactory's request log. Returns undefined for other formats, and a reason if it is malformed. */
export function parseArtifactory(line: string, defaultHost: string): LogEntry | string | undefined {
  const match = ARTIFACTORY_7.exec(line) ?? ARTIFACTORY_6.exec(line);
  const { time = '', client = '', method = '', path, status, bytes } = match?.groups ?? {};
  // The log of outgoing requests has the same columns, with a repository in place of the client.
  if (!isClientAddress(client)) return undefined;
  return toLogEntry(
    {
      at: parseTime(time.replace(BARE_TIME, '$1-$2-$3T$4:$5:$6')),
      client,
      method,
      // Restore the context path, which the log omits. Otherwise, the demand would be for URLs that no client requests.
      target: `/artifactory/${path}`,
      status: countOf(status),
      // The size of a chunked response is -1.
      bytes: Math.max(0, Number(bytes)),
    },
    defaultHost,
  );
}
