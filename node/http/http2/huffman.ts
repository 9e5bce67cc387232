import { ERROR, ensure } from './frames.ts';

/** Code length of each byte and of the end-of-string symbol (RFC 7541 Appendix B). The code is canonical. */
const LENGTHS = [
  13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28,
  28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7,
  8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19,
  13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13,
  28, 20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21,
  22, 23, 22, 23, 23, 24, 22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23,
  22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
  19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25,
  25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];
const END_OF_STRING = 256;
const LENGTH_MIN = 5;
const LENGTH_MAX = 30;

/** The symbols in the order of their codes. */
const SYMBOLS = Uint16Array.from(LENGTHS.keys()).sort(
  (a, b) => (LENGTHS[a] ?? 0) - (LENGTHS[b] ?? 0) || a - b,
);
/** By length: the first code that is too high for it, and the distance from a code to its position in `SYMBOLS`. */
const LIMITS = new Int32Array(LENGTH_MAX + 1);
const OFFSETS = new Int32Array(LENGTH_MAX + 1);
for (let length = 1, code = 0, position = 0; length <= LENGTH_MAX; length++, code *= 2) {
  const count = LENGTHS.filter((each) => each === length).length;
  OFFSETS[length] = position - code;
  code += count;
  position += count;
  LIMITS[length] = code;
}

const SCRATCH = Buffer.alloc(4096);

/** Decodes a Huffman string (RFC 7541 §5.2) as Latin-1. Throws a `ConnectionError`. */
export function decodeHuffman(bytes: Buffer, start: number, end: number): string {
  const sizeMax = Math.ceil((8 * (end - start)) / LENGTH_MIN);
  const text = sizeMax <= SCRATCH.length ? SCRATCH : Buffer.allocUnsafe(sizeMax);
  let size = 0;
  let code = 0;
  let length = 0;
  for (let at = start; at < end; at++) {
    const byte = bytes[at] ?? 0;
    for (let bit = 7; bit >= 0; bit--) {
      code = (code << 1) | ((byte >> bit) & 1);
      if (++length < LENGTH_MIN || code >= (LIMITS[length] ?? 0)) continue;
      const symbol = SYMBOLS[code + (OFFSETS[length] ?? 0)] ?? END_OF_STRING;
      ensure(symbol !== END_OF_STRING, ERROR.compression, 'a string contains the end-of-string symbol');
      text[size++] = symbol;
      code = 0;
      length = 0;
    }
  }
  ensure(length < 8 && code === (1 << length) - 1, ERROR.compression, 'a string has invalid padding');
  return text.toString('latin1', 0, size);
}
