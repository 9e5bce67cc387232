import { PresageError } from '../errors.ts';

/** Structural limits of one kind of message. */
export interface StructureLimits {
  /** Nesting of arrays and maps. */
  readonly depth: number;
  /** Number of all values in the message, including arrays and maps. */
  readonly elements: number;
}

/**
 * Checks the structure of a MessagePack message without decoding it, so that hostile input cannot use up memory. All
 * lengths must be within the buffer, nesting and number of elements within `limits`. The message must be exactly one
 * value without extension types. Throws `WIRE_*`.
 */
export function prescan(bytes: Uint8Array, limits: StructureLimits): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  /** Number of values that must still follow, at each level of nesting. */
  const due: number[] = [];
  let left = 1;
  let at = 0;
  let elements = 0;
  const need = (count: number) => {
    if (at + count > bytes.length) throw new PresageError('WIRE_TRUNCATED');
  };
  const skip = (count: number) => {
    need(count);
    at += count;
  };
  const open = (values: number) => {
    if (due.length >= limits.depth) throw new PresageError('WIRE_TOO_DEEP');
    // Every value takes at least one byte.
    if (values > bytes.length - at) throw new PresageError('WIRE_TRUNCATED');
    due.push(left);
    left = values;
  };
  const length = (width: 1 | 2 | 4): number => {
    need(width);
    const value = width === 1 ? view.getUint8(at) : width === 2 ? view.getUint16(at) : view.getUint32(at);
    at += width;
    return value;
  };

  for (;;) {
    if (left === 0) {
      const outer = due.pop();
      if (outer === undefined) break;
      left = outer;
      continue;
    }
    left -= 1;
    elements += 1;
    if (elements > limits.elements) throw new PresageError('WIRE_TOO_MANY');
    const tag = length(1);
    if (tag <= 0x7f || tag >= 0xe0) continue;
    if (tag <= 0x8f) open((tag & 0x0f) * 2);
    else if (tag <= 0x9f) open(tag & 0x0f);
    else if (tag <= 0xbf) skip(tag & 0x1f);
    else
      switch (tag) {
        case 0xc0:
        case 0xc2:
        case 0xc3:
          break;
        case 0xc4:
        case 0xd9:
          skip(length(1));
          break;
        case 0xc5:
        case 0xda:
          skip(length(2));
          break;
        case 0xc6:
        case 0xdb:
          skip(length(4));
          break;
        case 0xcc:
        case 0xd0:
          skip(1);
          break;
        case 0xcd:
        case 0xd1:
          skip(2);
          break;
        case 0xca:
        case 0xce:
        case 0xd2:
          skip(4);
          break;
        case 0xcb:
        case 0xcf:
        case 0xd3:
          skip(8);
          break;
        case 0xdc:
          open(length(2));
          break;
        case 0xdd:
          open(length(4));
          break;
        case 0xde:
          open(length(2) * 2);
          break;
        case 0xdf:
          open(length(4) * 2);
          break;
        default:
          // 0xc1 is unused; 0xc7–0xc9 and 0xd4–0xd8 are extensions.
          throw new PresageError('WIRE_EXTENSION');
      }
  }
  if (at !== bytes.length) throw new PresageError('WIRE_TRAILING');
}
