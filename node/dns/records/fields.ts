import { nameBytes, nameEnd } from './name.ts';
import {
  address,
  bigEndian,
  characterString,
  decoded,
  integer,
  refuse,
  seconds,
  type Tokens,
} from './presentation.ts';

/** One field of record data. Both methods throw `CONFIG_INVALID`. */
export interface Field {
  /** Converts the field to wire form. `origin` completes relative names. */
  read(tokens: Tokens, origin: Uint8Array): Uint8Array;
  /** Validates the field in wire form, which starts at `at`. Returns its end, which is beyond truncated data. */
  end(data: Buffer, at: number): number;
}

const fixed = (bytes: number, parse: (word: string) => Uint8Array): Field => ({
  read: (tokens) => parse(tokens.word()),
  end: (_, at) => at + bytes,
});

const unsigned = (bytes: number, mnemonics: Readonly<Record<string, number>> = {}): Field =>
  fixed(bytes, (word) => bigEndian(mnemonics[word.toUpperCase()] ?? integer(word, 256 ** bytes - 1), bytes));

/** A field of at least one byte that extends to the end of the data. */
const last = (read: Field['read']): Field => ({ read, end: (data, at) => Math.max(data.length, at + 1) });

export const U8 = unsigned(1);
export const U16 = unsigned(2);
export const U32 = unsigned(4);
export const DURATION = fixed(4, (word) => bigEndian(seconds(word), 4));
export const IPV4 = fixed(4, (word) => address(word, 4));
export const IPV6 = fixed(16, (word) => address(word, 6));
export const HEX = last((tokens) => decoded(tokens.words().join(''), 'hex'));
export const BASE64 = last((tokens) => decoded(tokens.words().join(''), 'base64'));

export const ALGORITHM = unsigned(1, {
  RSAMD5: 1,
  DH: 2,
  DSA: 3,
  RSASHA1: 5,
  NSEC3DSA: 6,
  NSEC3RSASHA1: 7,
  RSASHA256: 8,
  RSASHA512: 10,
  ECCGOST: 12,
  ECDSAP256SHA256: 13,
  ECDSAP384SHA384: 14,
  ED25519: 15,
  ED448: 16,
});
export const DIGEST_TYPE = unsigned(1, { 'SHA-1': 1, 'SHA-256': 2, 'SHA-384': 4 });
/** RFC 4398 §2.1. */
export const CERTIFICATE_TYPE = unsigned(2, {
  PKIX: 1,
  SPKI: 2,
  PGP: 3,
  IPKIX: 4,
  ISPKI: 5,
  IPGP: 6,
  ACPKIX: 7,
  IACPKIX: 8,
  URI: 253,
  OID: 254,
});

/** A name that is compared and signed in lower case (RFC 4034 §6.2). */
export const NAME: Field = { read: (tokens, origin) => nameBytes(tokens.word(), origin), end: nameEnd };
/** A name in a newer type, which is signed as written (RFC 3597 §7). */
export const EXACT_NAME: Field = { ...NAME };

export const STRING: Field = {
  read: (tokens) => characterString(tokens.string()),
  end: (data, at) => at + 1 + (data[at] ?? 0),
};
/** A string without a length, which extends to the end of the data. */
export const TEXT: Field = { read: (tokens) => tokens.string(), end: (data) => data.length };

/** RFC 8659 §4.1. */
export const PROPERTY_TAG: Field = {
  read: (tokens) => characterString(Buffer.from(tokens.word())),
  end(data, at) {
    const end = STRING.end(data, at);
    return /^[a-z0-9]+$/i.test(data.toString('latin1', at + 1, end))
      ? end
      : refuse('the tag must be letters and digits');
  },
};

/** The substitution of a NAPTR record, `!pattern!replacement!flags`, or nothing (RFC 3402 §3.2). */
export const SUBSTITUTION: Field = {
  read: STRING.read,
  end(data, at) {
    const end = STRING.end(data, at);
    const isValid = /^$|^([^\\\di\0])(?:(?:(?!\1)[^\\]|\\.)*\1){2}i?$/s.test(
      data.toString('latin1', at + 1, end),
    );
    return isValid ? end : refuse('the expression must have the form !pattern!replacement!');
  },
};

/** Any number of `field`, up to the end of the data. */
export const repeated = (field: Field): Field => ({
  read: (tokens, origin) => Buffer.concat(tokens.repeat(() => field.read(tokens, origin))),
  end(data, at) {
    let end = at;
    while (end < data.length) end = field.end(data, end);
    return end;
  },
});

/** A digest in hex. `lengths` has its size in bytes for each known value of the byte before it. */
export const digest = (lengths: Readonly<Record<number, number>>): Field => ({
  read: HEX.read,
  end(data, at) {
    const length = lengths[data.readUInt8(at - 1)];
    if (length !== undefined && data.length - at !== length)
      refuse(`this type of digest has ${length} bytes`);
    return HEX.end(data, at);
  },
});

/** `count` groups of up to `digits` hex digits, such as `00-00-5e-00-53-2a`. */
export const hexGroups = (count: number, digits: number, separator: string): Field =>
  fixed((count * digits) / 2, (word) => {
    const groups = word.split(separator);
    if (groups.length !== count || groups.some(({ length }) => length === 0 || length > digits))
      refuse(`${word} is not ${count} groups of ${digits} hex digits`);
    return decoded(groups.map((group) => group.padStart(digits, '0')).join(''), 'hex');
  });

/** An item of an APL record, such as `!1:192.0.2.0/24` (RFC 3123). */
export const ADDRESS_PREFIX: Field = {
  read(tokens) {
    const word = tokens.word();
    const [, negated, family, host = '', bits = ''] =
      /^(!?)([12]):(.+)\/(\d+)$/.exec(word) ?? refuse(`${word} is not an address prefix`);
    const bytes = address(host, family === '1' ? 4 : 6);
    const length = bytes.findLastIndex((byte) => byte !== 0) + 1;
    const head = [0, Number(family), integer(bits, 8 * bytes.length), (negated ? 0x80 : 0) | length];
    return Uint8Array.of(...head, ...bytes.subarray(0, length));
  },
  end: (data, at) => at + 4 + ((data[at + 3] ?? 0) & 0x7f),
};

const NO_GATEWAY = fixed(0, (word) =>
  word === '.' ? new Uint8Array(0) : refuse('the gateway must be a dot'),
);
const gatewayOf = (type = 0): Field =>
  [NO_GATEWAY, IPV4, IPV6, NAME][type] ?? refuse('the gateway type must be 0 to 3');

/** Gateway type, algorithm and gateway of an IPSECKEY record (RFC 4025 §2). */
export const GATEWAY: Field = {
  read(tokens, origin) {
    const type = U8.read(tokens, origin);
    return Buffer.concat([type, U8.read(tokens, origin), gatewayOf(type[0]).read(tokens, origin)]);
  },
  end: (data, at) => gatewayOf(data[at]).end(data, at + 2),
};

/** Encodes a set of record types (RFC 4034 §4.1.2). */
export function typeBitmap(types: Iterable<number>): Buffer {
  const windows = new Map<number, Buffer>();
  for (const type of types) {
    const bits = windows.getOrInsertComputed(type >> 8, () => Buffer.alloc(32));
    const at = (type & 255) >> 3;
    bits[at] = bits.readUInt8(at) | (0x80 >> (type & 7));
  }
  const parts: Uint8Array[] = [];
  for (const [window, bits] of [...windows].sort(([a], [b]) => a - b)) {
    const length = bits.findLastIndex((byte) => byte !== 0) + 1;
    parts.push(Uint8Array.of(window, length), bits.subarray(0, length));
  }
  return Buffer.concat(parts);
}
