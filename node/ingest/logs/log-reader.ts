import { createReadStream } from 'node:fs';
import { PresageError } from '../../../protocol/core/errors.ts';
import { unreadable } from '../../config/unreadable.ts';
import { decompressed } from './archives.ts';
import type { LogEntry } from './formats/entry.ts';
import type { LogFormat } from './formats/names.ts';
import { logParser } from './formats/parser.ts';
import { rowsOf } from './json-documents.ts';

export type { LogFormat };

/** Size of one read from a file. */
const PIECE_BYTES = 256 * 1024;

export interface ReadLogOptions {
  /** By default, detected from each line or from a header. */
  readonly format?: LogFormat;
  /** Default host name, for lines without one. */
  readonly host?: string;
  /** Called for each malformed line. Line numbers start at 1. */
  readonly malformed?: (line: number, reason: string) => void;
}

/**
 * Streams the entries of a plain or compressed log in batches, in order. Reports malformed lines to `malformed` and skips
 * them. Throws `INPUT_MALFORMED` if the compressed data is damaged.
 */
export async function* readLog(
  pieces: AsyncIterable<Uint8Array>,
  options: ReadLogOptions = {},
): AsyncGenerator<LogEntry[]> {
  const { format = 'auto', host = '', malformed } = options;
  const parse = logParser(format, host);
  let number = 0;
  try {
    for await (const lines of rowsOf(decompressed(pieces))) {
      const batch: LogEntry[] = [];
      for (const line of lines) {
        number += 1;
        const result = typeof line === 'string' ? parse(line) : line.fault;
        if (typeof result === 'string') malformed?.(number, result);
        else if (result) batch.push(result);
      }
      if (batch.length > 0) yield batch;
    }
  } catch (error) {
    const { code } = error as { code?: unknown };
    if (typeof code !== 'string' || !/^Z(?:STD)?_/.test(code)) throw error;
    throw new PresageError(
      'INPUT_MALFORMED',
      `after line ${number}: damaged gzip or zstd (${code})`,
      { line: number },
      error,
    );
  }
}

/** Runs `readLog` on a file. Throws `INPUT_UNREADABLE` if the file cannot be read. */
export async function* readLogFile(file: string, options: ReadLogOptions = {}): AsyncGenerator<LogEntry[]> {
  const stream = createReadStream(file, { highWaterMark: PIECE_BYTES });
  try {
    yield* readLog(stream as AsyncIterable<Uint8Array>, options);
  } catch (error) {
    if (error instanceof PresageError)
      throw new PresageError(error.code, `${file}: ${error.message}`, error.data, error);
    throw unreadable(file, error);
  } finally {
    stream.destroy();
  }
}
