import { createHash } from 'node:crypto';
import { attempt } from '../../../../protocol/core/attempt.ts';
import { canonicalTarget, VERBATIM } from '../../../../protocol/sites/key.ts';
import type { LogEntry } from '../../../ingest/logs/formats/entry.ts';
import type { DemoFile } from './content.ts';
import { DEMO_HOST, type Load, type LoadRequest } from './load.ts';
import { CLIENTS_PER_REGION, places } from './places.ts';

/** The fields of a log entry that a replay needs. */
type LogLine = Pick<LogEntry, 'at' | 'client' | 'method' | 'url' | 'status' | 'bytes'>;

/** Maximum file size. Larger files in the log are served at this size. */
const MAX_BYTES = 8 * 1024 * 1024;
const SHARED_DOMAINS = new Set(['com', 'net', 'gov', 'edu', 'org', 'mil', 'us', 'int', 'arpa']);

/**
 * Converts the successful GET requests of a log into a load. Each file gets the size of its largest logged response.
 */
export async function replayLoad(
  lines: AsyncIterable<LogLine> | Iterable<LogLine>,
  options: { readonly regions: number; readonly name: string },
): Promise<Load> {
  const skipped: Record<string, number> = {};
  const skip = (reason: string) => {
    skipped[reason] = (skipped[reason] ?? 0) + 1;
  };
  const requests: LoadRequest[] = [];
  const sizes = new Map<string, number>();
  const clients = new Map<string, { region: number; client: number }>();
  const counts = new Map<number, number>();
  for await (const line of lines) {
    const path = pathOf(line.url);
    if (line.method !== 'GET') skip('not GET');
    else if (line.status !== 200 || line.bytes <= 0) skip('answered without a body');
    else if (path === undefined) skip('path not usable');
    else {
      let client = clients.get(line.client);
      if (client === undefined) {
        const region = regionOf(line.client, options.regions);
        const count = counts.get(region) ?? 0;
        client = { region, client: count % CLIENTS_PER_REGION };
        counts.set(region, count + 1);
        clients.set(line.client, client);
      }
      requests.push({ at: line.at, ...client, path });
      sizes.set(path, Math.max(sizes.get(path) ?? 0, Math.min(MAX_BYTES, line.bytes)));
    }
  }
  requests.sort((a, b) => a.at - b.at);
  const files = new Map<string, DemoFile>();
  for (const [path, size] of sizes) {
    files.set(path, { path, size, type: typeOf(path), tags: surrogateKeysOf(path), maxAgeS: 7 * 86_400 });
  }
  const start = requests[0]?.at ?? 0;
  const cut = [...files.values()].filter(({ size }) => size === MAX_BYTES).length;
  return {
    name: 'log',
    description: `${options.name}: ${requests.length} requests from ${clients.size} clients for ${files.size} files${cut === 0 ? '' : `, ${cut} of them truncated to ${MAX_BYTES} bytes`}`,
    start,
    end: (requests.at(-1)?.at ?? start) + 1000,
    requests,
    files,
    skipped,
    scenes: [{ at: start, text: `Clients replay ${options.name}. The PoPs start empty, and learn from it.` }],
  };
}

/** Returns the canonical request target, which PoPs send to the origin, or `undefined` if `url` is invalid. */
function pathOf(url: string): string | undefined {
  return attempt(() => canonicalTarget(DEMO_HOST, url, VERBATIM).path);
}

/** Assigns a client to a position in `PLACES`: by its top-level domain if possible, otherwise by a hash. */
export function regionOf(client: string, regions: number): number {
  const used = places(regions);
  const domain = client.slice(client.lastIndexOf('.') + 1).toLowerCase();
  const known = used.findIndex((place) => place.domains.includes(domain));
  if (known >= 0) return known;
  const hash = createHash('sha256').update(client).digest().readUInt32LE(0);
  return SHARED_DOMAINS.has(domain) ? hash % Math.min(2, used.length) : hash % used.length;
}

const TYPES: Readonly<Record<string, string>> = {
  html: 'text/html',
  htm: 'text/html',
  txt: 'text/plain',
  css: 'text/css',
  js: 'text/javascript',
  gif: 'image/gif',
  jpg: 'image/jpeg',
  jpeg: 'image/jpeg',
  png: 'image/png',
  xbm: 'image/x-xbitmap',
  mpg: 'video/mpeg',
  wav: 'audio/wav',
  pdf: 'application/pdf',
};

function typeOf(path: string): string {
  const file = path.replace(/\?.*/, '');
  if (file.endsWith('/')) return 'text/html';
  return TYPES[file.slice(file.lastIndexOf('.') + 1).toLowerCase()] ?? 'application/octet-stream';
}

/** Derives surrogate keys from the first directory and the media type of a file. */
function surrogateKeysOf(path: string): readonly string[] {
  const directory = (path.split('/')[1] ?? '').replace(/[^A-Za-z0-9_-]/g, '').slice(0, 40);
  return [`dir-${directory || 'root'}`, `kind-${typeOf(path).split('/')[0]}`];
}
