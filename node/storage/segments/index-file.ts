import { crc32 } from 'node:zlib';
import type { DiskFile } from '../../../protocol/core/ports/disk.ts';
import type { KeyHash } from './format.ts';

/** Location of an entry or a deletion (`size` 0) in its segment. */
export interface IndexRow extends KeyHash {
  /** Units from the start of the segment. */
  readonly unit: number;
  readonly size: number;
}

/** A row: tag, then unit, then size and mark in 16 bits each. */
const ROW_WORDS = 3;
const ROW_BYTES = 4 * ROW_WORDS;
/** Number of rows per checksum. Loading one block into the table takes about a millisecond. */
const BLOCK_ROWS = 4_096;
const CRC_BYTES = 4;
const BLOCK_BYTES = CRC_BYTES + BLOCK_ROWS * ROW_BYTES;
/** The header has the CRC-32 of the row count, then the row count. */
const HEADER_BYTES = 8;

/** The rows of one segment, in the order of its entries. */
export class IndexRows {
  length = 0;
  #words = new Uint32Array(ROW_WORDS * 64);

  /** Length of the index file. */
  get bytes(): number {
    return HEADER_BYTES + Math.ceil(this.length / BLOCK_ROWS) * CRC_BYTES + this.length * ROW_BYTES;
  }

  push({ tag, mark, unit, size }: IndexRow): void {
    const at = ROW_WORDS * this.length;
    if (at === this.#words.length) {
      const larger = new Uint32Array(2 * at);
      larger.set(this.#words);
      this.#words = larger;
    }
    this.#words[at] = tag;
    this.#words[at + 1] = unit;
    this.#words[at + 2] = size * 0x1_0000 + mark;
    this.length += 1;
  }

  /** Writes an index file. */
  async write(file: DiskFile): Promise<void> {
    const words = this.#words.subarray(0, ROW_WORDS * this.length);
    const rows = Buffer.from(words.buffer, words.byteOffset, words.byteLength);
    const pieces = [headerOf(this.length)];
    for (let at = 0; at < rows.length; at += BLOCK_ROWS * ROW_BYTES) {
      const block = rows.subarray(at, at + BLOCK_ROWS * ROW_BYTES);
      pieces.push(uint32(crc32(block)), block);
    }
    await file.write(Buffer.concat(pieces), 0);
  }

  /** Blocks of rows, the last rows first if `isReversed`. */
  *blocks(isReversed: boolean): Generator<readonly IndexRow[]> {
    const count = Math.ceil(this.length / BLOCK_ROWS);
    for (let i = 0; i < count; i += 1) {
      const from = (isReversed ? count - 1 - i : i) * BLOCK_ROWS;
      const to = Math.min(this.length, from + BLOCK_ROWS);
      const rows = rowsOf(this.#words.subarray(ROW_WORDS * from, ROW_WORDS * to));
      yield isReversed ? rows.reverse() : rows;
    }
  }
}

/**
 * Reads an index file in blocks, the last rows first if `isReversed`. Returns false if the file is damaged or
 * incomplete; the rows yielded until then are valid.
 */
export async function* readIndex(
  file: DiskFile,
  isReversed: boolean,
): AsyncGenerator<readonly IndexRow[], boolean> {
  const header = Buffer.alloc(HEADER_BYTES);
  await file.read(header, 0);
  const length = header.readUInt32LE(4);
  if (!headerOf(length).equals(header)) return false;
  const count = Math.ceil(length / BLOCK_ROWS);
  for (let i = 0; i < count; i += 1) {
    const block = isReversed ? count - 1 - i : i;
    const rows = Math.min(BLOCK_ROWS, length - block * BLOCK_ROWS);
    const bytes = Buffer.alloc(CRC_BYTES + rows * ROW_BYTES);
    const read = await file.read(bytes, HEADER_BYTES + block * BLOCK_BYTES);
    if (read < bytes.length || crc32(bytes.subarray(CRC_BYTES)) !== bytes.readUInt32LE()) return false;
    const found = rowsOf(new Uint32Array(bytes.buffer, bytes.byteOffset + CRC_BYTES, rows * ROW_WORDS));
    yield isReversed ? found.reverse() : found;
  }
  return true;
}

function rowsOf(words: Uint32Array): IndexRow[] {
  const word = (at: number) => words[at]!;
  const rows: IndexRow[] = [];
  for (let at = 0; at < words.length; at += ROW_WORDS) {
    const last = word(at + 2);
    rows.push({ tag: word(at), unit: word(at + 1), size: last >>> 16, mark: last & 0xffff });
  }
  return rows;
}

function headerOf(length: number): Buffer {
  const number = uint32(length);
  return Buffer.concat([uint32(crc32(number)), number]);
}

function uint32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(value);
  return bytes;
}
