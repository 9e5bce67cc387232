import { peek } from '../../platform/peek.ts';

/** The start of an array of objects, or of an object that spans several lines. */
const DOCUMENT = /^(?:\xef\xbb\xbf)?\s*(?:\[\s*\{|\{\s*\n\s+")/;
/** The start of the object in which Azure wraps its rows. */
const WRAPPER = /^(?:\xef\xbb\xbf)?\s*\{\s*"records"\s*:\s*\[/;
const HEAD_BYTES = 64;
const [QUOTE, BACKSLASH, OPEN, CLOSE, NEWLINE, RETURN] = Buffer.from('"\\{}\n\r');

/** Turns a JSON array or indented JSON into one line for each object. Yields any other stream unchanged. */
export async function* asJsonLines(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const { head, whole } = await peek(pieces, ({ length }) => length >= HEAD_BYTES);
  const start = head.toString('latin1', 0, HEAD_BYTES);
  const isWrapped = WRAPPER.test(start);
  if (!isWrapped && !DOCUMENT.test(start)) return yield* whole;
  let depth = isWrapped ? -1 : 0;
  let isInString = false;
  let isEscaped = false;
  for await (const piece of whole) {
    const lines = Buffer.alloc(2 * piece.length);
    let length = 0;
    for (const byte of piece) {
      if (depth < 0 || (depth === 0 && byte !== OPEN)) {
        if (byte === OPEN) depth = 0;
        else if (byte === CLOSE && isWrapped) depth = -1;
        continue;
      }
      if (byte === NEWLINE || byte === RETURN) continue;
      lines[length++] = byte;
      if (isEscaped) isEscaped = false;
      else if (byte === QUOTE) isInString = !isInString;
      else if (isInString) isEscaped = byte === BACKSLASH;
      else if (byte === OPEN) depth += 1;
      else if (byte === CLOSE && --depth === 0) length += lines.write('\n', length);
    }
    yield lines.subarray(0, length);
  }
}
