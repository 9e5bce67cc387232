import { isUtf8 } from 'node:buffer';
import { escapeBytes } from '../../../protocol/sites/key.ts';
import { utf16Of } from '../../config/written-text.ts';
import { peek } from '../../platform/peek.ts';

/** Maximum length of a line, bytes. Longer lines are discarded and count as malformed. */
export const LINE_LENGTH_MAX = 64 * 1024;

const NEWLINE = 0x0a;
const RETURN = 0x0d;

/** A line without its terminator, or `undefined` if it was too long. */
export type Line = string | undefined;

/** Splits a byte stream into lines, one batch per chunk. Buffers at most one line and one chunk. */
export async function* linesOf(
  pieces: AsyncIterable<Uint8Array>,
  lengthMax = LINE_LENGTH_MAX,
): AsyncGenerator<Line[]> {
  let rest: Buffer[] = [];
  let restLength = 0;
  let overlong = false;
  for await (const piece of withNewlines(asUtf8(pieces))) {
    const buffer = Buffer.from(piece.buffer, piece.byteOffset, piece.byteLength);
    const batch: Line[] = [];
    let from = 0;
    for (let at = buffer.indexOf(NEWLINE); at >= 0; at = buffer.indexOf(NEWLINE, from)) {
      const length = restLength + at - from;
      if (overlong || length > lengthMax) batch.push(undefined);
      else if (restLength === 0) batch.push(lineOf(buffer, from, at));
      else batch.push(lineOf(Buffer.concat([...rest, buffer.subarray(from, at)])));
      rest = [];
      restLength = 0;
      overlong = false;
      from = at + 1;
    }
    if (from < buffer.length && !overlong) {
      restLength += buffer.length - from;
      if (restLength > lengthMax) {
        overlong = true;
        rest = [];
      } else {
        // Copy, so that a short remainder does not keep the whole chunk in memory.
        rest.push(Buffer.from(buffer.subarray(from)));
      }
    }
    if (batch.length > 0) yield batch;
  }
  if (overlong) yield [undefined];
  else if (restLength > 0) yield [lineOf(Buffer.concat(rest))];
}

/** Decodes a line in place, because a view of each would take more memory than most lines. */
function lineOf(bytes: Buffer, start = 0, end = bytes.length): string {
  let textEnd = end;
  while (bytes[textEnd - 1] === RETURN) textEnd -= 1;
  return textOf(bytes, start, textEnd);
}

/**
 * Decodes a line as UTF-8, without a byte order mark. In any other encoding, its bytes beyond ASCII are
 * percent-encoded, which keeps the identity of a URL.
 */
export function textOf(bytes: Buffer, start = 0, end = bytes.length): string {
  const text = bytes.toString('utf8', start, end);
  // Any line may have a mark, because files are often concatenated.
  const isMarked = text.startsWith('\ufeff');
  if (text.includes('\ufffd') && !isUtf8(bytes.subarray(start, end)))
    return escapeBytes(bytes.toString('latin1', isMarked ? start + 3 : start, end));
  return isMarked ? text.slice(1) : text;
}

/** Converts a stream in UTF-16. Yields any other stream unchanged. */
export async function* asUtf8(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const { head, whole } = await peek(pieces, ({ length }) => length >= 4);
  const encoding = utf16Of(head);
  if (!encoding) return yield* whole;
  const decoder = new TextDecoder(encoding);
  for await (const piece of whole) yield Buffer.from(decoder.decode(piece, { stream: true }));
  yield Buffer.from(decoder.decode());
}

/** Converts a stream whose first line ends in CR alone, as some spreadsheets save it. Yields any other unchanged. */
async function* withNewlines(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const firstEnd = (head: Buffer, from = 0) =>
    /\n|\r[^\r\n]/.exec(head.toString('latin1', from, LINE_LENGTH_MAX))?.[0];
  const { head, whole } = await peek(
    pieces,
    (head, newFrom) => head.length >= LINE_LENGTH_MAX || !!firstEnd(head, Math.max(0, newFrom - 1)),
  );
  if (!firstEnd(head)?.startsWith('\r')) return yield* whole;
  for await (const piece of whole) yield piece.map((byte) => (byte === RETURN ? NEWLINE : byte));
}
