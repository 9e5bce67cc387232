import { type Field, STRING } from './fields.ts';
import { address, bigEndian, characterString, decoded, integer, refuse } from './presentation.ts';

interface Parameter {
  readonly name: string;
  /** Converts a value to wire form. It has one character per byte, and no escapes of the zone file. */
  encode(value: string): Uint8Array;
  isValid(data: Buffer): boolean;
}

const bytesOf = (value: string) => Buffer.from(value, 'latin1');
const multipleOf = (bytes: number) => (data: Buffer) => data.length > 0 && data.length % bytes === 0;
const isEmpty = (data: Buffer) => data.length === 0;
const addresses = (family: 4 | 6) => (value: string) =>
  Buffer.concat(value.split(',').map((item) => address(item, family)));

/** An expression of a URI template (RFC 6570) that has the variable `dns`. */
const DNS_VARIABLE = /\{[+#./;?&]?(?:\w+,)*dns(?:,\w+)*\}/;

const MANDATORY = 0;
const ALPN = 1;
const NO_DEFAULT_ALPN = 2;
/** The parameters by their key (RFC 9460 §14.3.2, RFC 9461, RFC 9540). */
const PARAMETERS: readonly Parameter[] = [
  {
    name: 'mandatory',
    encode: (value) =>
      Buffer.concat(
        value
          .split(',')
          .map((name) => bigEndian(keyOf(name), 2))
          .sort(Buffer.compare),
      ),
    isValid: multipleOf(2),
  },
  { name: 'alpn', encode: protocolIds, isValid: hasProtocolIds },
  { name: 'no-default-alpn', encode: bytesOf, isValid: isEmpty },
  {
    name: 'port',
    encode: (value) => bigEndian(integer(value, 0xffff), 2),
    isValid: ({ length }) => length === 2,
  },
  { name: 'ipv4hint', encode: addresses(4), isValid: multipleOf(4) },
  { name: 'ech', encode: (value) => decoded(value, 'base64'), isValid: multipleOf(1) },
  { name: 'ipv6hint', encode: addresses(6), isValid: multipleOf(16) },
  {
    name: 'dohpath',
    encode: bytesOf,
    isValid: (data) => /^\/[!-~]*$/.test(data.toString()) && DNS_VARIABLE.test(data.toString()),
  },
  { name: 'ohttp', encode: bytesOf, isValid: isEmpty },
];

/** The parameters of an SVCB or HTTPS record (RFC 9460 §2). */
export const SERVICE_PARAMETERS: Field = {
  read(tokens) {
    const parameters = tokens.repeat(() => {
      const [name, value] = tokens.pair();
      // The value of a numbered key is in wire form already.
      const data = PARAMETERS.find((known) => known.name === name)?.encode(value.toString('latin1')) ?? value;
      if (data.length > 0xffff) refuse(`${name} is too long`);
      return Buffer.concat([bigEndian(keyOf(name), 2), bigEndian(data.length, 2), data]);
    });
    return Buffer.concat(parameters.sort(Buffer.compare));
  },

  end(data, at) {
    const values = new Map<number, Buffer>();
    let end = at;
    for (let previous = -1; end + 4 <= data.length;) {
      const key = data.readUInt16BE(end);
      const start = end + 4;
      end = start + data.readUInt16BE(end + 2);
      const value = data.subarray(start, end);
      if (key <= previous) refuse(`${nameOf(key)} is repeated or out of order`);
      if (PARAMETERS[key]?.isValid(value) === false) refuse(`${nameOf(key)} has an invalid value`);
      values.set(key, value);
      previous = key;
    }
    checkConsistency(values);
    return end;
  },
};

/** RFC 9460 §7.1.1 and §8. */
function checkConsistency(values: ReadonlyMap<number, Buffer>): void {
  if (values.has(NO_DEFAULT_ALPN) && !values.has(ALPN)) refuse('no-default-alpn needs alpn');
  const mandatory = values.get(MANDATORY) ?? Buffer.alloc(0);
  for (let at = 0, previous = MANDATORY; at < mandatory.length; at += 2) {
    const key = mandatory.readUInt16BE(at);
    if (key <= previous) refuse('mandatory lists itself, or a parameter twice');
    if (!values.has(key)) refuse(`${nameOf(key)} is mandatory but missing`);
    previous = key;
  }
}

const nameOf = (key: number): string => PARAMETERS[key]?.name ?? `key${key}`;

function keyOf(name: string): number {
  if (/^key(0|[1-9]\d*)$/.test(name)) return integer(name.slice(3), 0xfffe);
  const key = PARAMETERS.findIndex((known) => known.name === name);
  return key < 0 ? refuse(`${name} is not a known parameter`) : key;
}

/** Encodes a comma-separated list, which has its own escapes `\,` and `\\` (RFC 9460 appendix A.1). */
function protocolIds(value: string): Buffer {
  const items = value.match(/(?:[^,\\]|\\[,\\])+/g) ?? [];
  if (items.join(',') !== value) refuse('alpn has an empty item or an invalid escape');
  return Buffer.concat(items.map((item) => characterString(bytesOf(item.replace(/\\(.)/g, '$1')))));
}

function hasProtocolIds(data: Buffer): boolean {
  let at = 0;
  while (data[at]) at = STRING.end(data, at);
  return at > 0 && at === data.length;
}
