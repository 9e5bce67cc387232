import { isIP } from 'node:net';
import { PresageError } from '../../../protocol/core/errors.ts';
import { addressBytes } from '../../platform/address.ts';

/** Throws `CONFIG_INVALID`. Callers add the record or line to the message. */
export function refuse(why: string): never {
  throw new PresageError('CONFIG_INVALID', why);
}

/** A quoted string, a word, or a character that can begin neither. */
const TOKEN = /"(?:[^"\\]|\\.)*"|(?:[^ \t"\\]|\\.)+|([^ \t])/gs;

/** Reads the fields of record data in presentation format (RFC 1035 §5.1), from left to right. */
export class Tokens {
  /** In reverse order. */
  readonly #tokens: RegExpExecArray[];

  constructor(text: string) {
    this.#tokens = [...text.matchAll(TOKEN)].reverse();
    for (const [, stray] of this.#tokens) if (stray) refuse(`stray ${stray}`);
  }

  /** The next field as written; undefined at the end. */
  get next(): string | undefined {
    return this.#tokens.at(-1)?.[0];
  }

  /** Takes a field that must not be quoted. */
  word(): string {
    const [text] = this.#take();
    return text.startsWith('"') ? refuse(`${text} must not be in quotes`) : text;
  }

  /** Takes a field that may be quoted, and decodes its escapes. */
  string(): Buffer {
    const [text] = this.#take();
    return unescaped(text.startsWith('"') ? text.slice(1, -1) : text);
  }

  /** Takes `key`, `key=value` or `key="value"`. */
  pair(): [key: string, value: Buffer] {
    const { 0: text, index } = this.#take();
    const [key = ''] = text.split('=', 1);
    const isQuoted = text === `${key}=` && this.#tokens.at(-1)?.index === index + text.length;
    return [key, isQuoted ? this.string() : unescaped(text.slice(key.length + 1))];
  }

  /** Takes all remaining fields, which must not be quoted. */
  words(): string[] {
    return this.repeat(() => this.word());
  }

  /** Calls `read` until no field is left. */
  repeat<T>(read: () => T): T[] {
    const items: T[] = [];
    while (this.#tokens.length > 0) items.push(read());
    return items;
  }

  #take(): RegExpExecArray {
    return this.#tokens.pop() ?? refuse('too few fields');
  }
}

/** Decodes the escapes `\X` and `\DDD`. */
function unescaped(text: string): Buffer {
  const decode = (found: string, escaped: string) => {
    if (!/\d/.test(escaped)) return escaped;
    if (escaped.length < 3 || Number(escaped) > 255) refuse(`${found} must be \\000 to \\255`);
    return String.fromCharCode(Number(escaped));
  };
  return Buffer.from(
    Buffer.from(text)
      .toString('latin1')
      .replace(/\\(\d{1,3}|.)/gs, decode),
    'latin1',
  );
}

export function integer(text: string, max: number): number {
  return /^\d+$/.test(text) && Number(text) <= max
    ? Number(text)
    : refuse(`${text} is not a number from 0 to ${max}`);
}

export function bigEndian(value: number, bytes: number): Buffer {
  const out = Buffer.alloc(bytes);
  out.writeUIntBE(value, 0, bytes);
  return out;
}

const UNIT_SECONDS: Readonly<Record<string, number>> = { m: 60, h: 3600, d: 86_400, w: 604_800 };

/** Parses a duration such as `5400` or `1h30m` into seconds. */
export function seconds(text: string): number {
  if (!/^(?:\d+|(?:\d+[smhdw])+)$/i.test(text)) refuse(`${text} is not a duration`);
  let total = 0;
  for (const [, count, unit = ''] of text.toLowerCase().matchAll(/(\d+)(\D?)/g))
    total += Number(count) * (UNIT_SECONDS[unit] ?? 1);
  // RFC 2181 §8: times are 31 bits.
  return total > 0x7fff_ffff ? refuse(`the duration ${text} is too long`) : total;
}

export function address(text: string, family: 4 | 6): Uint8Array {
  // `addressBytes` would read `::192.0.2.1` as `::ffff:192.0.2.1`, so spell out the first group.
  const bytes = addressBytes(text.replace(/^::(?=\d+\.)/, '0::'));
  return bytes && isIP(text) === family && !text.includes('%')
    ? bytes
    : refuse(`${text} is not an IPv${family} address`);
}

/** Decodes strictly. `Buffer.from` alone skips or stops at invalid characters. */
export function decoded(text: string, encoding: 'hex' | 'base64'): Buffer {
  const bytes = Buffer.from(text, encoding);
  const expected = encoding === 'hex' ? text.toLowerCase() : text;
  return bytes.toString(encoding) === expected ? bytes : refuse(`the data is not valid ${encoding}`);
}

/** Prefixes a string with its length (RFC 1035 §3.3). */
export function characterString(bytes: Uint8Array): Buffer {
  if (bytes.length > 255) refuse('a string is longer than 255 bytes: split it into several quoted strings');
  return Buffer.concat([Uint8Array.of(bytes.length), bytes]);
}
