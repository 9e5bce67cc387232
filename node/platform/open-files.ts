import { closeSync, openSync } from 'node:fs';
import type { Metrics } from '../../protocol/core/ports/metrics.ts';
import { openFilesLimit } from '../config/files-limit.ts';

/** Descriptors for everything but clients: origins, peers, the store and threads. */
const OTHER_FILES = 2_048;
/** Their share of a low limit. It must cover the fetches of a few turns, which dial before the next check sees their files. */
const RESERVED_SHARE = 1 / 4;

/** Multiples of that reserve. Streams stop first, or they would leave no file for the connections of other clients. */
const RESERVES = { usual: 1, stream: 1.5 };

let limit: number | undefined;

/**
 * Whether only the descriptors are left that are kept for the store, the peers and short requests. Counts that as a
 * rejection. The system gives out the lowest free number, so one file shows it.
 */
export function lacksFiles(metrics: Metrics, use: keyof typeof RESERVES = 'usual'): boolean {
  limit ??= openFilesLimit() ?? Number.POSITIVE_INFINITY;
  const firstReserved = limit - RESERVES[use] * Math.min(OTHER_FILES, RESERVED_SHARE * limit);
  let isLacking: boolean;
  try {
    const lowest = openSync('/dev/null', 'r');
    closeSync(lowest);
    isLacking = lowest >= firstReserved;
  } catch (error) {
    isLacking = /^E[MN]FILE$/.test(String((error as NodeJS.ErrnoException).code));
  }
  if (isLacking) metrics.count('limit_rejected_total', { limit: 'process.files' });
  return isLacking;
}

/** Returns the problem and its remedy if a limit of open files is too low for `http.connections`. */
export function fileShortage(
  limit: number | undefined,
  connections: number,
): { what: string; remedy: string } | undefined {
  const needed = connections + Math.min(connections, OTHER_FILES);
  if (limit === undefined || limit >= needed) return undefined;
  const fitting = Math.max(Math.floor(limit / 2), limit - OTHER_FILES);
  return {
    what: `the limit of open files is ${limit}, but http.connections = ${connections} needs ${needed}`,
    remedy: `Raise it with LimitNOFILE in the systemd unit or \`ulimit -n\`, or lower http.connections to ${fitting}.`,
  };
}
