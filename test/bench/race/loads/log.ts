import type { LogEntry } from '../../../../node/ingest/logs/formats/entry.ts';
import { readLogFile } from '../../../../node/ingest/logs/log-reader.ts';
import { hash32 } from '../../../../protocol/core/math/rendezvous.ts';
import { POPS } from '../worlds.ts';
import { type File, HOST, type Load, type Recipe, SIZE_MAX } from './load.ts';

/**
 * Plays the first complete responses to GET in an access log, compressed to the recipe's rate. A file has the size of
 * its largest response, and a hash assigns the clients to PoPs.
 */
export async function playLog(file: string, { seed, rate, seconds, pops = POPS }: Recipe): Promise<Load> {
  const wanted = Math.round(rate * seconds);
  const usable: LogEntry[] = [];
  for await (const batch of readLogFile(file, { host: HOST }))
    usable.push(
      ...batch.filter(({ method, status, bytes }) => method === 'GET' && status === 200 && bytes > 0),
    );
  if (usable.length < wanted)
    throw new Error(`${file} has ${usable.length} usable requests, but the race needs ${wanted}`);
  const entries = usable.sort((a, b) => a.at - b.at).slice(0, wanted);
  const start = entries[0]?.at ?? 0;
  const speed = Math.max(1, Math.round(((entries.at(-1)?.at ?? 0) - start) / 1000 / seconds));
  const files = new Map<string, File>();
  const requests = entries.map(({ at, client, url, bytes }) => {
    // nginx and Presage normalize unusual URLs differently, so both get plain ones.
    const path = url.replace(/[^\w./-]|(?<=\/)\./g, '_').replace(/\/+/g, '/');
    files.set(path, { size: Math.min(SIZE_MAX, Math.max(bytes, files.get(path)?.size ?? 0)) });
    const hash = hash32(client, seed);
    return { at: (at - start) / speed, pop: hash % pops, client: hash >>> 8, path };
  });
  return { files, requests, speed };
}

/** Gives three clients in four an analytics cookie, which the origin ignores. */
export const withCookies = (load: Load): Load => ({
  ...load,
  requests: load.requests.map((request) =>
    request.client % 4 === 0 ? request : { ...request, cookie: `_ga=GA1.1.${request.client}.1700000000` },
  ),
});
