import { isUtf8 } from 'node:buffer';
import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { PresageError } from '../../protocol/core/errors.ts';
import { printSize } from './units.ts';
import { unreadable } from './unreadable.ts';

/** The text of a file that a person has written. */
export interface WrittenText {
  readonly text: string;
  /** Set if the encoding had to be guessed. */
  readonly warning?: string;
}

const PIECE_BYTES = 64 * 1024;

/** Recognizes UTF-16 by its byte order mark, or else by the zero bytes in two characters of ASCII. */
export function utf16Of(head: Buffer): 'utf-16le' | 'utf-16be' | undefined {
  const start = head.toString('latin1', 0, 4).replaceAll('\0', '\xfd');
  if (/^(?:\xff\xfe|(?:[\t-~]\xfd){2})/.test(start)) return 'utf-16le';
  return /^(?:\xfe\xff|(?:\xfd[\t-~]){2})/.test(start) ? 'utf-16be' : undefined;
}

/** Decodes UTF-8, UTF-16 or Windows-1252, without a byte order mark. Lines that all end in CR alone get LF. */
export function decodeWritten(content: Buffer): WrittenText {
  const known = utf16Of(content) ?? (isUtf8(content) ? 'utf-8' : undefined);
  // Node takes Windows-1252 for Latin-1 unless it decodes a stream.
  const decoded = new TextDecoder(known ?? 'windows-1252').decode(content, { stream: !known });
  const text = decoded.includes('\n') ? decoded : decoded.replaceAll('\r', '\n');
  if (known) return { text };
  const lines = content.toString('latin1').split('\n');
  const number = lines.findIndex((line) => !isUtf8(Buffer.from(line, 'latin1'))) + 1;
  return {
    text,
    warning: `line ${number} is not UTF-8, so the file is read as Windows-1252. Save it as UTF-8.`,
  };
}

/** Reads and decodes a file, and stops as soon as it exceeds `maxBytes`. Throws `INPUT_UNREADABLE`. */
export function readWritten(file: string, maxBytes: number): WrittenText {
  let content: Buffer | undefined;
  try {
    content = readUpTo(file, maxBytes);
  } catch (error) {
    throw unreadable(file, error);
  }
  if (!content)
    throw new PresageError(
      'INPUT_UNREADABLE',
      `${file}: the file is too large; the limit is ${printSize(maxBytes)}`,
      { file },
    );
  const { text, warning } = decodeWritten(content);
  return warning ? { text, warning: `${file}: ${warning}` } : { text };
}

/** A pipe or device states no size. */
function readUpTo(file: string, maxBytes: number): Buffer | undefined {
  const descriptor = openSync(file, 'r');
  try {
    if (fstatSync(descriptor).size > maxBytes) return undefined;
    const pieces: Buffer[] = [];
    for (let total = 0; total <= maxBytes; ) {
      const piece = Buffer.allocUnsafe(PIECE_BYTES);
      const length = readSync(descriptor, piece);
      if (length === 0) return Buffer.concat(pieces);
      pieces.push(piece.subarray(0, length));
      total += length;
    }
    return undefined;
  } finally {
    closeSync(descriptor);
  }
}
