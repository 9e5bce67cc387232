import { closeSync, openSync, statSync } from 'node:fs';
import { attempt } from '../../protocol/core/attempt.ts';
import type { Metrics } from '../../protocol/core/ports/metrics.ts';
import { openFilesLimit } from '../config/files-limit.ts';

/** Descriptors for everything but clients: origins, peers, the store and threads. */
const OTHER_FILES = 2_048;
/** Their share of a low limit. It must cover the fetches of a few turns, which dial before the next check sees their files. */
const RESERVED_SHARE = 1 / 4;

/** Multiples of that reserve. Streams stop first, or they would leave no file for the connections of other clients. */
const RESERVES = { usual: 1, stream: 2 };
/** Share of the reserve for streams that open although files are short for them. */
const OVERDRAFT_SHARE = 1 / 2;
const USES = ['usual', 'stream'] as const;
type Use = (typeof USES)[number];

/** The most open files that one stream takes: the connections of its client and to its origin. */
export const STREAM_FILES = 2;

/** A busy connection or stream is closed only for a network that will have less than half as many. */
export const BUSY_FACTOR = 2;
/** Time without traffic after which an idle connection or stream makes room, real ms. Until then, a request may be on its way. */
export const QUIET_MS = 2_000;

/** The file descriptors of a process. */
export interface Descriptors {
  /** Returns `undefined` if there is no known limit. */
  limit(): number | undefined;
  /** Returns how many are in use, or infinity if none is free. */
  used(): number;
}

const OWN_DESCRIPTORS: Descriptors = {
  limit: openFilesLimit,
  // Since Linux 6.2, the size of this directory is their number. Listing it would take milliseconds.
  used: () => attempt(() => statSync('/proc/self/fd').size) || lowestFree(),
};

/** Returns the number that the next file would get. It is less than their count once an early file has closed. */
function lowestFree(): number {
  try {
    const lowest = openSync('/dev/null', 'r');
    closeSync(lowest);
    return lowest;
  } catch (error) {
    return /^E[MN]FILE$/.test(String((error as NodeJS.ErrnoException).code)) ? Number.POSITIVE_INFINITY : 0;
  }
}

/** Keeps a reserve of descriptors for the store, the peers and short requests. */
export class OpenFiles {
  readonly limit: number | undefined;
  /** How many streams that opened during a shortage may be open. */
  readonly overdraftStreams: number;
  readonly #reserve: number;
  readonly #metrics: Metrics;
  readonly #descriptors: Descriptors;

  constructor(metrics: Metrics, descriptors = OWN_DESCRIPTORS) {
    this.limit = descriptors.limit();
    this.#reserve = Math.min(OTHER_FILES, RESERVED_SHARE * (this.limit ?? Number.POSITIVE_INFINITY));
    this.overdraftStreams = (OVERDRAFT_SHARE * this.#reserve) / STREAM_FILES;
    this.#metrics = metrics;
    this.#descriptors = descriptors;
  }

  /** Returns the most important use for which only the reserve is left, if any. */
  shortage(): Use | undefined {
    const used = this.#descriptors.used();
    return USES.find((use) => used >= this.#maxFor(use));
  }

  /** Returns how many files must close to end the shortage for a use. */
  excess(use: Use): number {
    return Math.min(this.#descriptors.used(), this.limit ?? 0) - this.#maxFor(use) + 1;
  }

  /** Whether only the reserve is left for a use. Counts that as a rejection. */
  areShort(use: Use = 'usual'): boolean {
    const shortage = this.shortage();
    const isLacking = shortage === use || shortage === 'usual';
    if (isLacking) this.#metrics.count('limit_rejected_total', { limit: 'process.files' });
    return isLacking;
  }

  #maxFor(use: Use): number {
    return (this.limit ?? Number.POSITIVE_INFINITY) - RESERVES[use] * this.#reserve;
  }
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
