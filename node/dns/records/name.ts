import { PresageError } from '../../../protocol/core/errors.ts';

/** Limits of RFC 1035 §2.3.4. */
const MAX_LABEL = 63;
export const MAX_NAME = 255;

/**
 * A name in wire form as a Latin-1 string, including the final zero byte. Only ASCII letters are converted to lower
 * case (RFC 4343 §3.2).
 */
export type NameKey = string;

/**
 * Converts a name from presentation format (RFC 1035 §5.1) to wire form, preserving case. Appends `origin`, if given,
 * to a name without a final dot. Throws `CONFIG_INVALID`.
 */
export function nameBytes(text: string, origin?: Uint8Array): Uint8Array {
  const fail = (why: string) =>
    new PresageError('CONFIG_INVALID', `DNS name ${text}: ${why}`, { name: text });
  if (text === '@') {
    if (!origin) throw fail('there is no origin');
    return origin;
  }
  if (text === '.') return Uint8Array.of(0);
  const out: number[] = [];
  let label: number[] = [];
  const endLabel = () => {
    if (label.length === 0) throw fail('has an empty label');
    if (label.length > MAX_LABEL) throw fail(`has a label longer than ${MAX_LABEL} bytes`);
    out.push(label.length, ...label);
    label = [];
  };
  const bytes = Buffer.from(text, 'utf8');
  let absolute = false;
  for (let i = 0; i < bytes.length; i += 1) {
    const byte = bytes.readUInt8(i);
    if (byte === 0x2e) {
      endLabel();
      absolute = i === bytes.length - 1;
    } else if (byte === 0x5c) {
      const digits = bytes.toString('latin1', i + 1, i + 4);
      if (/^\d{3}$/.test(digits) && Number(digits) < 256) {
        label.push(Number(digits));
        i += 3;
      } else if (/^\d/.test(digits)) {
        throw fail('has an escape that is not \\000 to \\255');
      } else if (i + 1 < bytes.length) {
        label.push(bytes.readUInt8(i + 1));
        i += 1;
      } else throw fail('ends in an escape');
    } else label.push(byte);
  }
  if (!absolute) endLabel();
  const suffix = absolute || !origin ? Uint8Array.of(0) : origin;
  if (out.length + suffix.length > MAX_NAME) throw fail(`is longer than ${MAX_NAME} bytes`);
  return Uint8Array.from([...out, ...suffix]);
}

/** Returns the end of the uncompressed name that starts at `start`. Throws `CONFIG_INVALID` if there is none. */
export function nameEnd(wire: Uint8Array, start: number): number {
  let at = start;
  for (let length = wire[at]; length && length <= MAX_LABEL; length = wire[at]) at += 1 + length;
  if (wire[at] !== 0 || at - start >= MAX_NAME)
    throw new PresageError('CONFIG_INVALID', 'the data has an invalid name');
  return at + 1;
}

export function nameKey(wire: Uint8Array): NameKey {
  const folded = Buffer.from(wire);
  for (let i = 0; i < folded.length; i += 1) {
    // Length bytes are at most 63, so they cannot be mistaken for letters.
    const byte = folded[i]!;
    if (byte >= 0x41 && byte <= 0x5a) folded[i] = byte + 32;
  }
  return folded.toString('latin1');
}

/** Returns the key of a name in presentation format. Throws `CONFIG_INVALID`. */
export const keyOfText = (text: string): NameKey => nameKey(nameBytes(text));

/** Returns the offset of the parent of the name at `at`. For the root, returns the length of the key. */
export const parentAt = (key: NameKey, at = 0): number => at + 1 + key.charCodeAt(at);

/** Converts a key to a name without the final dot. Escapes special bytes as `\DDD`. The root is the empty string. */
export function keyText(key: NameKey): string {
  let text = '';
  let at = 0;
  while (key.charCodeAt(at) !== 0) {
    const end = parentAt(key, at);
    if (at > 0) text += '.';
    for (let i = at + 1; i < end; i += 1) {
      const code = key.charCodeAt(i);
      text +=
        code > 0x20 && code < 0x7f && code !== 0x2e && code !== 0x5c
          ? key[i]
          : `\\${String(code).padStart(3, '0')}`;
    }
    at = end;
  }
  return text;
}

/** Whether a name is an apex or below it. */
export function isWithin(key: NameKey, apex: NameKey): boolean {
  if (!key.endsWith(apex)) return false;
  let at = 0;
  while (at < key.length - apex.length) at = parentAt(key, at);
  return at === key.length - apex.length;
}
