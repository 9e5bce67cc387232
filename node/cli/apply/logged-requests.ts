import type { SampledRequest } from '../../../protocol/admin/canary/sample.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { LogEntry } from '../../ingest/logs/formats/entry.ts';
import { type LogFormat, readLogFile } from '../../ingest/logs/log-reader.ts';

/** Number of requests at the end of a log that count. */
const REQUESTS_MAX = 10_000;
/** Maximum length of a URL and a Referer, characters, so that all requests fit into a call to the daemon. */
const TEXT_MAX = 256;

/** Returns the last requests of an access log. `host` is that of lines without one. Throws `INPUT_*`. */
export async function loggedRequests(
  file: string,
  { format = 'auto', host = '' }: { readonly format?: LogFormat; readonly host?: string },
): Promise<SampledRequest[]> {
  let entries: LogEntry[] = [];
  for await (const batch of readLogFile(file, { format }))
    entries = entries.concat(batch).slice(-REQUESTS_MAX);
  if (entries.length === 0) throw new PresageError('INPUT_MALFORMED', `${file}: no line could be read`);
  if (host === '' && entries.every((entry) => entry.host === '')) {
    const remedy = 'Name the host of these requests with --host.';
    throw new PresageError('INPUT_MALFORMED', `${file}: no line has a host name`, { remedy });
  }
  return entries.map(({ method, url, client, status, referer, host: logged }) => ({
    method,
    host: logged || host,
    target: url.slice(0, TEXT_MAX),
    // A log does not record the scheme. Without TLS, `httpsRedirect` would hide what the rules do.
    secure: true,
    address: client,
    raw: referer === undefined ? [] : ['referer', referer.slice(0, TEXT_MAX)],
    status,
    isCacheable: (method === 'GET' || method === 'HEAD') && status < 400,
    weight: 1,
  }));
}
