import { PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Clock } from '../../../protocol/core/ports/clock.ts';
import type { Extent } from '../../../protocol/core/ports/extents.ts';
import type { HttpResponse } from '../messages/messages.ts';
import { during, type Stopwatch } from '../messages/stopwatch.ts';
import { Transit } from '../messages/transit.ts';

/** The time that a client may take for a piece. */
export interface Patience {
  readonly clock: Clock;
  /** Real ms. */
  readonly clientTimeoutMs: number;
}

/** The part of an extent that a connection has taken. If that is not all, the response must be aborted. */
export interface Taken {
  readonly bytes: number;
  /** Set if the file is the cause. */
  readonly failure?: unknown;
}

/**
 * Writes an extent of a response. Aborts the response if the client takes too long for a piece. `isLast`
 * promises that neither bytes nor trailers follow.
 */
export function writeExtent(
  response: HttpResponse,
  extent: Extent,
  patience: Patience,
  stopwatch?: Stopwatch,
  isLast = false,
): Promise<Taken> {
  if (!response.takesExtents) return writeCopies(response, extent, patience, stopwatch);
  const result = Promise.withResolvers<Taken>();
  let late: Deadline | undefined;
  let due = PIECE_BYTES;
  const transit = new Transit(extent, {
    progressed({ taken }) {
      if (taken < due) return;
      due = taken + PIECE_BYTES;
      late?.refresh();
    },
    loading: (bytes) => void during(stopwatch, 'disk', bytes),
    ended({ taken: bytes }, failure) {
      late?.cancel();
      result.resolve({ bytes, failure });
    },
  });
  response.writeExtent?.(transit, isLast);
  if (!transit.isEnded && !response.isRelayed) late = deadlineOf(response, patience);
  return transit.isEnded ? result.promise : during(stopwatch, 'client', result.promise);
}

interface Deadline {
  refresh(): void;
  cancel(): void;
}

/**
 * Aborts a response unless the deadline is cancelled or refreshed. A client that has read a piece of other responses on the same
 * connection is not late: on a slow link, the images of a page wait long for their turns.
 */
function deadlineOf(response: HttpResponse, { clock, clientTimeoutMs }: Patience): Deadline {
  let before = response.connectionBytes ?? 0;
  const expire = (): void => {
    const { connectionBytes = 0 } = response;
    if (connectionBytes - before < PIECE_BYTES) return void response.destroy();
    before = connectionBytes;
    refresh();
  };
  let cancel = clock.after(clientTimeoutMs, expire);
  const refresh = (): void => {
    cancel();
    cancel = clock.after(clientTimeoutMs, expire);
  };
  return { refresh, cancel: () => cancel() };
}

async function writeCopies(
  response: HttpResponse,
  extent: Extent,
  patience: Patience,
  stopwatch: Stopwatch | undefined,
): Promise<Taken> {
  const endWait = stopwatch?.begin('disk', true);
  let bytes = 0;
  extent.file.hold();
  try {
    for await (const piece of extent.bytes()) {
      if (response.destroyed) break;
      bytes += piece.length;
      if (!response.write(piece)) await during(stopwatch, 'client', drained(response, patience));
    }
    return { bytes };
  } catch (failure) {
    return { bytes, failure };
  } finally {
    endWait?.();
    extent.file.release();
  }
}

/** Waits for `ms`, or until the client disconnects. */
export const paused = (clock: Clock, response: HttpResponse, ms: number): Promise<void> =>
  new Promise((resolve) => {
    const done = () => {
      cancel();
      response.off('close', done);
      resolve();
    };
    const cancel = clock.after(ms, done);
    response.on('close', done);
  });

/**
 * Waits until the write buffer drains or the client disconnects. Aborts the response after `clientTimeoutMs`, even if the
 * client is still reading slowly.
 */
export async function drained(response: HttpResponse, patience: Patience): Promise<void> {
  if (response.destroyed || !response.writableNeedDrain) return;
  await new Promise<void>((resolve) => {
    // Set no deadline for a queued response. It waits for an earlier one, which has this timeout too.
    const late = response.isQueued || response.isRelayed ? undefined : deadlineOf(response, patience);
    const done = () => {
      late?.cancel();
      response.off('drain', done);
      response.off('close', done);
      resolve();
    };
    response.on('drain', done);
    response.on('close', done);
  });
}
