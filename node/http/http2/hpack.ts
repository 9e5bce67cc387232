import { forEachLine } from '../semantics/fields.ts';
import { EMPTY, ERROR, ensure } from './frames.ts';
import { decodeHuffman } from './huffman.ts';

type Field = readonly [name: string, value: string];

/** RFC 7541 Appendix A. */
const STATIC_TABLE = `:authority; :method=GET; :method=POST; :path=/; :path=/index.html; :scheme=http;
  :scheme=https; :status=200; :status=204; :status=206; :status=304; :status=400; :status=404; :status=500;
  accept-charset; accept-encoding=gzip, deflate; accept-language; accept-ranges; accept;
  access-control-allow-origin; age; allow; authorization; cache-control; content-disposition; content-encoding;
  content-language; content-length; content-location; content-range; content-type; cookie; date; etag; expect;
  expires; from; host; if-match; if-modified-since; if-none-match; if-range; if-unmodified-since; last-modified;
  link; location; max-forwards; proxy-authenticate; proxy-authorization; range; referer; refresh; retry-after;
  server; set-cookie; strict-transport-security; transfer-encoding; user-agent; vary; via; www-authenticate`
  .split(/;\s+/)
  .map((entry): Field => {
    const [name = '', value = ''] = entry.split('=');
    return [name, value];
  });
const STATIC_NAMES = new Map(STATIC_TABLE.map(([name], position) => [name, position + 1]));
/** The default maximum size of the dynamic table, bytes. */
const CAPACITY_MAX = 4096;
/** The instruction that sets the size of the dynamic table to 0. */
export const NO_TABLE = Uint8Array.of(0x20);

const fieldSize = (field: Field): number => field[0].length + field[1].length + 32;

/** Decodes the header blocks of one connection (RFC 7541). */
export class HeaderDecoder {
  /** The dynamic table, oldest first. */
  readonly #table: Field[] = [];
  #tableSize = 0;
  #capacity = CAPACITY_MAX;
  #block = EMPTY;
  #at = 0;

  /**
   * Returns `[name, value, …]` in Latin-1, or `undefined` if the fields exceed `sizeMax`, as SETTINGS_MAX_HEADER_LIST_SIZE
   * counts them. The table is updated in both cases. Throws a `ConnectionError`.
   */
  decode(block: Buffer, sizeMax: number): string[] | undefined {
    const fields: string[] = [];
    let size = 0;
    this.#block = block;
    this.#at = 0;
    while (this.#at < block.length) {
      const kind = block[this.#at] ?? 0;
      if ((kind & 0xe0) === 0x20) {
        ensure(size === 0, ERROR.compression, 'a table size follows a field');
        this.#resize(this.#integer(5));
        continue;
      }
      const field = this.#field(kind);
      size += fieldSize(field);
      if (size <= sizeMax) fields.push(field[0], field[1]);
    }
    this.#block = EMPTY;
    return size <= sizeMax ? fields : undefined;
  }

  #field(kind: number): Field {
    if (kind & 0x80) return this.#entry(this.#integer(7));
    const entersTable = (kind & 0x40) !== 0;
    const index = this.#integer(entersTable ? 6 : 4);
    const field: Field = [index === 0 ? this.#string() : this.#entry(index)[0], this.#string()];
    if (entersTable) {
      this.#table.push(field);
      this.#tableSize += fieldSize(field);
      this.#resize(this.#capacity);
    }
    return field;
  }

  #entry(index: number): Field {
    const beyond = index - STATIC_TABLE.length;
    const field = beyond > 0 ? this.#table[this.#table.length - beyond] : STATIC_TABLE[index - 1];
    ensure(field, ERROR.compression, 'an index is outside the tables');
    return field;
  }

  #resize(capacity: number): void {
    ensure(capacity <= CAPACITY_MAX, ERROR.compression, 'the table size exceeds the setting');
    this.#capacity = capacity;
    while (this.#tableSize > capacity) {
      const oldest = this.#table.shift();
      this.#tableSize = oldest ? this.#tableSize - fieldSize(oldest) : 0;
    }
  }

  #integer(prefixBits: number): number {
    const mask = (1 << prefixBits) - 1;
    let value = this.#byte() & mask;
    for (let shift = 0, continues = value === mask; continues; shift += 7) {
      ensure(shift <= 21, ERROR.compression, 'an integer is too long');
      const byte = this.#byte();
      value += (byte & 0x7f) << shift;
      continues = byte >= 0x80;
    }
    return value;
  }

  #string(): string {
    const block = this.#block;
    const isHuffman = (block[this.#at] ?? 0) >= 0x80;
    const length = this.#integer(7);
    const start = this.#at;
    this.#at += length;
    ensure(this.#at <= block.length, ERROR.compression, 'a string exceeds the header block');
    return isHuffman ? decodeHuffman(block, start, this.#at) : block.toString('latin1', start, this.#at);
  }

  #byte(): number {
    const byte = this.#block[this.#at++];
    ensure(byte !== undefined, ERROR.compression, 'the header block ends within a field');
    return byte;
  }
}

/** Encodes `[name, value, …]` without the dynamic table, so that the block is valid on every connection. */
export function encodeFields(fields: readonly string[]): Buffer {
  let block = '';
  forEachLine(fields, (name, value) => {
    const index = STATIC_NAMES.get(name) ?? 0;
    block += integer(index, 4) + (index === 0 ? string(name) : '') + string(value);
  });
  return Buffer.from(block, 'latin1');
}

const string = (text: string): string => integer(text.length, 7) + text;

function integer(value: number, prefixBits: number): string {
  const mask = (1 << prefixBits) - 1;
  if (value < mask) return String.fromCharCode(value);
  let bytes = String.fromCharCode(mask);
  let rest = value - mask;
  for (; rest >= 0x80; rest >>= 7) bytes += String.fromCharCode(0x80 | (rest & 0x7f));
  return bytes + String.fromCharCode(rest);
}
