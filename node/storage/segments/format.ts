import { crc32 } from 'node:zlib';
import { type EntryKey, prefixOfTag, tagOf } from '../../../protocol/core/ports/entries.ts';

/**
 * An entry of a segment file, padded with zeros to a multiple of `UNIT` bytes. Numbers are little endian:
 *
 *     0  CRC-32 of all that follows, without the padding
 *     4  magic number, u16
 *     6  kind, u8: 1 entry, 2 deletion
 *     7  encoding, u8: 1 compressed, 2 encrypted, 4 the body is a blob
 *     8  length of the record, u32
 *    12  length of the body, u32
 *    16  key: 16 bytes for the resource, 8 for the variant
 *    40  record, then the body
 */
const HEADER_BYTES = 40;
const KEY_AT = 16;
const KEY_BYTES = 24;
const MAGIC = 0x5350;
const NO_VARIANT = '0'.repeat(16);

/** Entries start at multiples of this. */
export const UNIT = 64;

/** A position has 5 bits for the disk, 28 for the number of the segment, from 1 on, and 20 for the unit in it. */
export const SEGMENT_UNITS = 2 ** 20;
const DISK_UNITS = 2 ** 48;

export const positionAt = (disk: number, segment: number, unit: number): number =>
  disk * DISK_UNITS + segment * SEGMENT_UNITS + unit;
export const diskAt = (position: number): number => Math.floor(position / DISK_UNITS);
export const segmentAt = (position: number): number => Math.floor((position % DISK_UNITS) / SEGMENT_UNITS);
export const unitAt = (position: number): number => position % SEGMENT_UNITS;

export const ENTRY = 1;
export const DELETION = 2;

/** Bits of the encoding: how the body is stored. */
export const COMPRESSED = 1;
export const ENCRYPTED = 2;
export const IN_BLOB = 4;

/** Hash of a key in the table. `tag` has 32 bits of the resource; `mark` has 16 more, mixed with the variant. */
export interface KeyHash {
  readonly tag: number;
  readonly mark: number;
}

export interface StoredEntry {
  readonly kind: number;
  readonly encoding: number;
  readonly key: EntryKey;
  readonly record: Buffer;
  readonly body: Buffer;
}

export function hashOf(key: EntryKey): KeyHash {
  const variant = key.length > 32 ? Number.parseInt(key.slice(32, 36), 16) : 0;
  return { tag: tagOf(key), mark: Number.parseInt(key.slice(8, 12), 16) ^ variant };
}

/** Returns a key with this hash. That is all that a deletion needs. */
export const keyWith = ({ tag, mark }: KeyHash): EntryKey =>
  prefixOfTag(tag) + mark.toString(16).padStart(4, '0');

export function isSameHash(key: EntryKey, { tag, mark }: KeyHash): boolean {
  const hash = hashOf(key);
  return hash.tag === tag && hash.mark === mark;
}

export function encodeEntry({ kind, encoding, key, record, body }: UnstoredEntry): Buffer {
  const end = HEADER_BYTES + record.length + body.length;
  const bytes = Buffer.allocUnsafe(unitsOf(end) * UNIT);
  bytes.fill(0, end);
  bytes.writeUInt16LE(MAGIC, 4);
  bytes.writeUInt8(kind, 6);
  bytes.writeUInt8(encoding, 7);
  bytes.writeUInt32LE(record.length, 8);
  bytes.writeUInt32LE(body.length, 12);
  bytes.write(key.padEnd(2 * KEY_BYTES, '0'), KEY_AT, 'hex');
  bytes.set(record, HEADER_BYTES);
  bytes.set(body, HEADER_BYTES + record.length);
  bytes.writeUInt32LE(crc32(bytes.subarray(4, end)));
  return bytes;
}

interface UnstoredEntry extends Omit<StoredEntry, 'record' | 'body'> {
  readonly record: Uint8Array;
  readonly body: Uint8Array;
}

/** Units of the entry that starts at `at`, as its header states. Returns 0 if there is no header. */
export function statedUnits(bytes: Buffer, at: number): number {
  if (at + HEADER_BYTES > bytes.length || bytes.readUInt16LE(at + 4) !== MAGIC) return 0;
  return unitsOf(HEADER_BYTES + bytes.readUInt32LE(at + 8) + bytes.readUInt32LE(at + 12));
}

/** The entry that starts at `at`, as views of `bytes`. Returns undefined if it is damaged or incomplete. */
export function decodeEntry(bytes: Buffer, at = 0): StoredEntry | undefined {
  if (statedUnits(bytes, at) === 0) return undefined;
  const middle = at + HEADER_BYTES + bytes.readUInt32LE(at + 8);
  const end = middle + bytes.readUInt32LE(at + 12);
  if (end > bytes.length || crc32(bytes.subarray(at + 4, end)) !== bytes.readUInt32LE(at)) return undefined;
  return {
    kind: bytes.readUInt8(at + 6),
    encoding: bytes.readUInt8(at + 7),
    key: keyAt(bytes, at),
    record: bytes.subarray(at + HEADER_BYTES, middle),
    body: bytes.subarray(middle, end),
  };
}

/** Key of the entry that starts at `at`, which need not be intact. */
export function keyAt(bytes: Buffer, at: number): EntryKey {
  const key = bytes.toString('hex', at + KEY_AT, at + KEY_AT + KEY_BYTES);
  return key.endsWith(NO_VARIANT) ? key.slice(0, 32) : key;
}

const unitsOf = (bytes: number): number => Math.ceil(bytes / UNIT);
