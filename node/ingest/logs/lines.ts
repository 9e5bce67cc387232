import { isUtf8 } from 'node:buffer';
import { escapeBytes } from '../../../protocol/sites/key.ts';
import { decodeWritten, faultOf } from '../../config/written-text.ts';

/** Maximum length of a line, bytes. Longer lines are discarded and count as malformed. */
export const LINE_LENGTH_MAX = 64 * 1024;

const NEWLINE = 0x0a;
const RETURN = 0x0d;

/** A line without its terminator, or why it cannot be read. */
export type Line = string | { readonly fault: string };

/**
 * Splits a byte stream into lines, one batch per chunk. Buffers at most one line and one chunk. A line must be UTF-8
 * if a person has `written` it. A `raw` one, as in a log, keeps its bytes.
 */
export async function* linesOf(
  pieces: AsyncIterable<Uint8Array>,
  kind: 'raw' | 'written',
  lengthMax = LINE_LENGTH_MAX,
): AsyncGenerator<Line[]> {
  const tooLong = { fault: `longer than ${lengthMax} bytes` };
  const lineOf = kind === 'raw' ? rawLine : writtenLine;
  let rest: Buffer[] = [];
  let restLength = 0;
  let overlong = false;
  for await (const piece of pieces) {
    const buffer = Buffer.from(piece.buffer, piece.byteOffset, piece.byteLength);
    const batch: Line[] = [];
    let from = 0;
    for (let at = buffer.indexOf(NEWLINE); at >= 0; at = buffer.indexOf(NEWLINE, from)) {
      const length = restLength + at - from;
      if (overlong || length > lengthMax) batch.push(tooLong);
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
  if (overlong) yield [tooLong];
  else if (restLength > 0) yield [lineOf(Buffer.concat(rest))];
}

function endOfText(bytes: Buffer, end: number): number {
  let textEnd = end;
  while (bytes[textEnd - 1] === RETURN) textEnd -= 1;
  return textEnd;
}

/** Decodes a line in place, because a view of each would take more memory than most lines. */
function rawLine(bytes: Buffer, start = 0, end = bytes.length): Line {
  const text = textOf(bytes, start, endOfText(bytes, end));
  const fault = faultOf(text);
  return fault ? { fault } : text;
}

function writtenLine(bytes: Buffer, start = 0, end = bytes.length): Line {
  try {
    return decodeWritten(bytes.subarray(start, endOfText(bytes, end)));
  } catch (error) {
    return { fault: (error as Error).message };
  }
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
