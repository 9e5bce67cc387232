import { BoundedMap } from '../../../protocol/core/bounded-map.ts';

/** The `start` of a complete response (200), and that of a range (206) whose position was not logged. */
export const COMPLETE = Number.NEGATIVE_INFINITY;
export const UNPLACED = Number.POSITIVE_INFINITY;
/** Longest pause after which a client continues where it has stopped, s. A player with a full buffer waits for minutes. */
const PAUSE_MAX_S = 300;
const READERS_MAX = 262_144;

/** The bytes of its file that each request of a trace has received. `end` is exclusive. */
export interface Ranges {
  readonly start: Float64Array;
  readonly end: Float64Array;
}

/** What a log says about each response. `start` is as in `LoggedRange`, or one of the two constants. */
interface LoggedParts {
  readonly at: Float64Array;
  readonly client: Uint32Array;
  readonly file: Uint32Array;
  readonly start: Float64Array;
  readonly bytes: Float64Array;
}

export const sharedFloats = (length: number): Float64Array =>
  new Float64Array(new SharedArrayBuffer(8 * length));

/**
 * Places each response in its file. A range without a position continues the client's previous response for the file, as
 * with a player or a resumed download. After a pause, or if it would pass the end of the file, it begins at the start.
 *
 * `order` lists the responses by time. `sizes` has the sizes that the log states, or 0. It grows to the last byte that any client has received.
 */
export function placeRanges(logged: LoggedParts, order: Uint32Array, sizes: Float64Array): Ranges {
  const ranges = { start: sharedFloats(order.length), end: sharedFloats(order.length) };
  const stated = sizes.slice();
  const hasUnplaced = logged.start.includes(UNPLACED);
  const readers = new BoundedMap<string, { readonly at: number; readonly end: number }>(READERS_MAX);
  order.forEach((from, to) => {
    const [at, file, start, bytes] = [
      logged.at[from]!,
      logged.file[from]!,
      logged.start[from]!,
      logged.bytes[from]!,
    ];
    const reader = hasUnplaced ? `${logged.client[from]} ${file}` : '';
    let first = start === COMPLETE ? 0 : start;
    if (start === UNPLACED) {
      const previous = readers.get(reader);
      first = previous && at - previous.at <= PAUSE_MAX_S ? previous.end : 0;
      if (stated[file] && first + bytes > stated[file]) first = 0;
    } else if (first < 0) first = Math.max(0, sizes[file]! + first);
    if (hasUnplaced) readers.set(reader, { at, end: first + bytes });
    ranges.start[to] = first;
    ranges.end[to] = first + bytes;
    sizes[file] = Math.max(sizes[file]!, first + bytes);
  });
  return ranges;
}
