import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { extensionPattern } from '../../../protocol/sites/file-types.ts';
import type { LogEntry } from '../../ingest/logs/formats/entry.ts';
import type { Trace } from './trace.ts';

/** Time within which a browser requests the parts of a page, s. Lazy images and links follow later. */
const PART_S = 1;
const PARTS_MAX = 64;
/** Maximum number of recent requests for pages that are remembered. */
const RECENT_MAX = 65_536;
const PART_NAME = new RegExp(`${extensionPattern('part')}(?:[?]|$)`, 'i');

/** Whether a URL looks like something that a page or a style sheet embeds. */
export const isPartName = (url: string): boolean => PART_NAME.test(url);

/** Returns the key of the file that embeds a part. It ignores the host in Referer, because many logs name none. */
export function referrerOf({ url, host, referer = '' }: LogEntry): string | undefined {
  const [, path] = (isPartName(url) && /^https?:\/\/[^/]+(\/[^#]*)/.exec(referer)) || [];
  return path === undefined ? undefined : host + path;
}

/**
 * Finds the parts of pages and style sheets. A log has no bodies, but the Referer of a request that follows at once
 * names the file that embeds it.
 */
export function partsOf({ requests, at, client, resource, referrer }: Trace): Map<number, Set<number>> {
  const parts = new Map<number, Set<number>>();
  if (!referrer) return parts;
  const pages = new Set(referrer);
  const requestedAt = new BoundedMap<string, number>(RECENT_MAX);
  for (let index = 0; index < requests; index += 1) {
    const [now, asked, page] = [at[index] ?? 0, resource[index] ?? 0, referrer[index] ?? -1];
    if (pages.has(asked)) requestedAt.set(`${client[index]} ${asked}`, now);
    const pageAt = page < 0 ? undefined : requestedAt.get(`${client[index]} ${page}`);
    if (pageAt === undefined || now - pageAt > PART_S) continue;
    const known = parts.get(page) ?? new Set();
    if (known.size < PARTS_MAX) parts.set(page, known.add(asked));
  }
  return parts;
}
