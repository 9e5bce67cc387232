import { isUtf8 } from 'node:buffer';
import { pipeline } from 'node:stream/promises';
import { createGunzip } from 'node:zlib';
import { escapeBytes } from '../../protocol/sites/key.ts';

/** Maximum length of a line, bytes. Longer lines are discarded and count as malformed. */
export const LINE_LENGTH_MAX = 64 * 1024;

const NEWLINE = 0x0a;
const RETURN = 0x0d;
/** The first two bytes of gzip data, and of UTF-16 text as Windows PowerShell writes it. */
const GZIP = 0x1f8b;
const UTF16: Readonly<Record<number, string>> = { 65534: 'utf-16le', 65279: 'utf-16be' };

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
  for await (const piece of asUtf8(pieces)) {
    const buffer = Buffer.from(piece.buffer, piece.byteOffset, piece.byteLength);
    const batch: Line[] = [];
    let from = 0;
    for (let at = buffer.indexOf(NEWLINE); at >= 0; at = buffer.indexOf(NEWLINE, from)) {
      const length = restLength + at - from;
      if (overlong || length > lengthMax) batch.push(undefined);
      else batch.push(lineOf([...rest, buffer.subarray(from, at)]));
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
  else if (restLength > 0) yield [lineOf(rest)];
}

function lineOf(parts: readonly Buffer[]): string {
  const [only] = parts;
  const line = parts.length === 1 && only ? only : Buffer.concat(parts);
  let end = line.length;
  while (line[end - 1] === RETURN) end -= 1;
  return textOf(line, end);
}

/**
 * Decodes a line as UTF-8, without a byte order mark. In any other encoding, its bytes beyond ASCII are
 * percent-encoded, which keeps the identity of a URL.
 */
export function textOf(line: Buffer, end = line.length): string {
  const text = line.toString('utf8', 0, end);
  // Any line may have a mark, because files are often concatenated.
  const isMarked = text.startsWith('\ufeff');
  if (text.includes('\ufffd') && !isUtf8(line))
    return escapeBytes(line.toString('latin1', isMarked ? 3 : 0, end));
  return isMarked ? text.slice(1) : text;
}

/** Converts a stream that starts with a byte order mark of UTF-16. Yields any other stream unchanged. */
async function* asUtf8(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const { signature, whole } = await peek(pieces);
  const encoding = UTF16[signature];
  if (!encoding) return yield* whole;
  const decoder = new TextDecoder(encoding);
  for await (const piece of whole) yield Buffer.from(decoder.decode(piece, { stream: true }));
  yield Buffer.from(decoder.decode());
}

/** Returns the first two bytes of a stream as a number, and the whole stream. */
async function peek(pieces: AsyncIterable<Uint8Array>) {
  const iterator = pieces[Symbol.asyncIterator]();
  let head = Buffer.alloc(0);
  let ended = false;
  while (head.length < 2 && !ended) {
    const next = await iterator.next();
    if (next.done) ended = true;
    else head = Buffer.concat([head, next.value]);
  }
  const whole = (async function* () {
    try {
      if (head.length > 0) yield head;
      if (ended) return;
      for (let next = await iterator.next(); !next.done; next = await iterator.next()) yield next.value;
    } finally {
      await iterator.return?.();
    }
  })();
  return { signature: head.length < 2 ? 0 : head.readUInt16BE(0), whole };
}

/** Decompresses a stream that starts with the gzip signature (RFC 1952). Yields any other stream unchanged. */
export async function* decompressed(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const { signature, whole } = await peek(pieces);
  if (signature !== GZIP) return yield* whole;
  const gunzip = createGunzip();
  const fed = pipeline(whole, gunzip);
  try {
    yield* gunzip as AsyncIterable<Uint8Array>;
    await fed;
  } finally {
    gunzip.destroy();
    await fed.catch(() => undefined);
  }
}
