import { DELETION, decodeEntry, encodeEntry, type KeyHash, keyWith } from './format.ts';
import type { SegmentLog } from './log.ts';

const EMPTY = new Uint8Array();

/** The deletions that a disk has missed while it was away. */
export interface Missed {
  /** Undefined if no record needs to be read. */
  readonly isPurged: ((record: Uint8Array) => boolean) | undefined;
  isWritten(tag: number): boolean;
  /** Called for each entry that is in use again. */
  restored(tag: number): void;
}

export function appendDeletion(log: SegmentLog, { tag, mark }: KeyHash): void {
  const key = keyWith({ tag, mark });
  log.append(encodeEntry({ kind: DELETION, encoding: 0, key, record: EMPTY, body: EMPTY }), {
    tag,
    mark,
    units: 0,
  });
}

/** Deletes entries from a log that is not in use, durably, and yields after each step. Throws `STORE_*`. */
export async function* deleteAndClose(
  log: SegmentLog,
  matches: (record: Uint8Array) => boolean,
): AsyncGenerator<void> {
  try {
    for (const segment of log.segments.filter(({ units }) => units > 0))
      for await (const batch of segment.entries(({ units }) => units > 0)) {
        for (const { row, bytes } of batch) {
          const entry = decodeEntry(bytes);
          if (!entry || matches(entry.record)) appendDeletion(log, row);
        }
        yield await log.flush();
      }
    await log.flush(true);
  } finally {
    await log.close();
  }
}
