import { open, readFile } from 'node:fs/promises';

// LevelDB has a checksum for each block of a table, but its binding for Node never verifies one.

/** `handle of the meta index | handle of the index | padding | magic (8)` */
const FOOTER_BYTES = 48;
const MAGIC = 0xdb4775248b80fb57n;
/** `type (1) | masked CRC-32C of the block and its type (4)`, after each block. */
const TRAILER_BYTES = 5;
const SNAPPY = 1;
/** A type of block that LevelDB refuses to read. */
const DISABLED = 0xff;

interface Block {
  readonly offset: number;
  readonly size: number;
}

/**
 * Verifies a table, and disables its damaged blocks, so that LevelDB skips them instead of reading garbage. `unreadable`
 * also fits a table that is still being written, which stays unchanged.
 */
export async function checkTable(path: string): Promise<'intact' | 'damaged' | 'unreadable'> {
  const file = await readFile(path);
  const footer = file.subarray(-FOOTER_BYTES);
  if (footer.length < FOOTER_BYTES || footer.readBigUInt64LE(FOOTER_BYTES - 8) !== MAGIC) return 'unreadable';
  const reader = new Reader(footer);
  const [meta, index] = [reader.block(), reader.block()];
  // Both end the file. Otherwise, the footer is damaged.
  if (endOf(meta) !== index.offset || endOf(index) !== file.length - FOOTER_BYTES) return 'unreadable';
  if (!isIntact(file, index)) return disable(path, [index]).then(() => 'unreadable');
  // A damaged filter would hide rows. Without the meta index, LevelDB reads the table without it.
  const hasMeta = isIntact(file, meta) && blocksIn(file, meta).every((filter) => isIntact(file, filter));
  if (!hasMeta && file[meta.offset + meta.size] !== DISABLED) await disable(path, [meta]);
  const damaged = blocksIn(file, index).filter((block) => !isIntact(file, block));
  return damaged.length === 0 ? 'intact' : disable(path, damaged).then(() => 'damaged');
}

const endOf = ({ offset, size }: Block): number => offset + size + TRAILER_BYTES;

async function disable(path: string, blocks: readonly Block[]): Promise<void> {
  await using file = await open(path, 'r+');
  for (const { offset, size } of blocks) await file.write(Uint8Array.of(DISABLED), 0, 1, offset + size);
}

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit += 1) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  return crc;
});

function isIntact(file: Buffer, block: Block): boolean {
  if (endOf(block) > file.length) return false;
  const end = block.offset + block.size + 1;
  let crc = -1;
  for (let at = block.offset; at < end; at += 1)
    crc = (CRC_TABLE[(crc ^ (file[at] ?? 0)) & 0xff] ?? 0) ^ (crc >>> 8);
  crc = ~crc;
  return (((crc >>> 15) | (crc << 17)) + 0xa282ead8) >>> 0 === file.readUInt32LE(end);
}

/** Returns the blocks that an intact index names. */
function blocksIn(file: Buffer, { offset, size }: Block): Block[] {
  const stored = file.subarray(offset, offset + size);
  const bytes = file[offset + size] === SNAPPY ? uncompress(stored) : stored;
  // The entries are followed by their restart points, and the number of those.
  const end = bytes.length - 4 * (1 + bytes.readUInt32LE(bytes.length - 4));
  const blocks: Block[] = [];
  for (const reader = new Reader(bytes); reader.at < end;) {
    const [, keyBytes] = [reader.varint(), reader.varint(), reader.varint()] as const;
    reader.at += keyBytes;
    blocks.push(reader.block());
  }
  return blocks;
}

/** Decodes Snappy's block format. */
function uncompress(input: Buffer): Buffer {
  const reader = new Reader(input);
  const output = Buffer.alloc(reader.varint());
  for (let filled = 0; reader.at < input.length;) {
    const tag = reader.uint(1);
    const [kind, upper] = [tag & 3, tag >> 2];
    if (kind === 0) {
      const length = 1 + (upper < 60 ? upper : reader.uint(upper - 59));
      filled += input.copy(output, filled, reader.at, reader.at + length);
      reader.at += length;
    } else {
      const length = kind === 1 ? 4 + (upper & 7) : 1 + upper;
      const distance = kind === 1 ? (tag >> 5) * 256 + reader.uint(1) : reader.uint(kind === 2 ? 2 : 4);
      // Source and target may overlap.
      for (const end = filled + length; filled < end; filled += 1)
        output[filled] = output[filled - distance] ?? 0;
    }
  }
  return output;
}

class Reader {
  at = 0;
  readonly #bytes: Buffer;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  uint(length: number): number {
    this.at += length;
    return this.#bytes.readUIntLE(this.at - length, length);
  }

  varint(): number {
    for (let value = 0, factor = 1; ; factor *= 128) {
      const byte = this.#bytes[this.at++] ?? 0;
      value += (byte & 0x7f) * factor;
      if (byte < 0x80) return value;
    }
  }

  block(): Block {
    return { offset: this.varint(), size: this.varint() };
  }
}
