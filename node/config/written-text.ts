import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { printSize } from './units.ts';
import { unreadable } from './unreadable.ts';

const PIECE_BYTES = 64 * 1024;

const UTF8 = new TextDecoder('utf-8', { fatal: true });
const SAVE = 'save the file as UTF-8';

/** Returns why a text cannot be read, if it has a NUL or a lone CR. UTF-16 and the line ends of old Macs leave these. */
export function faultOf(text: string): string | undefined {
  const [found] = /\0|\r(?!\r*\n)/.exec(text) ?? [];
  return (
    found && (found === '\r' ? `a line ends in CR alone; ${SAVE} with LF or CRLF` : `it has a NUL; ${SAVE}`)
  );
}

/** Decodes UTF-8, without its byte order mark. Throws a plain `Error` for anything else. */
export function decodeWritten(content: Uint8Array): string {
  let text: string;
  try {
    text = UTF8.decode(content);
  } catch (cause) {
    throw new Error(`it has another encoding; ${SAVE}`, { cause });
  }
  const fault = faultOf(text);
  if (fault) throw new Error(fault);
  return text;
}

/** Reads and decodes a file, and stops as soon as it exceeds `maxBytes`. Throws `INPUT_UNREADABLE`. */
export function readWritten(file: string, maxBytes: number): string {
  try {
    const content = readUpTo(file, maxBytes);
    if (!content) throw new Error(`the file is too large; the limit is ${printSize(maxBytes)}`);
    return decodeWritten(content);
  } catch (error) {
    throw unreadable(file, error);
  }
}

/** A pipe or device states no size. */
function readUpTo(file: string, maxBytes: number): Buffer | undefined {
  const descriptor = openSync(file, 'r');
  try {
    if (fstatSync(descriptor).size > maxBytes) return undefined;
    const pieces: Buffer[] = [];
    for (let total = 0; total <= maxBytes;) {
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
