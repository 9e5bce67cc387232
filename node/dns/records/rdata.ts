import {
  ADDRESS_PREFIX,
  ALGORITHM,
  BASE64,
  CERTIFICATE_TYPE,
  DIGEST_TYPE,
  DURATION,
  digest,
  EXACT_NAME,
  type Field,
  GATEWAY,
  HEX,
  hexGroups,
  IPV4,
  IPV6,
  NAME,
  PROPERTY_TAG,
  repeated,
  STRING,
  SUBSTITUTION,
  TEXT,
  typeBitmap,
  U8,
  U16,
  U32,
} from './fields.ts';
import { LOCATION } from './location.ts';
import { nameKey } from './name.ts';
import { characterString, decoded, integer, refuse, Tokens } from './presentation.ts';
import { SERVICE_PARAMETERS } from './service-parameters.ts';

const STRINGS = [STRING, repeated(STRING)];
/** Type names in a zone file; in wire form, one window of their bitmap. */
const TYPE_LIST: Field = {
  read: (tokens) => typeBitmap(tokens.words().map(typeNumber)),
  end: (data, at) => STRING.end(data, at + 1),
};

/** The types of static records, each with its number (IANA registry of DNS parameters) and its fields. */
const STATIC_TYPES = {
  A: [1, IPV4],
  NS: [2, NAME],
  CNAME: [5, NAME],
  SOA: [6, NAME, NAME, U32, DURATION, DURATION, DURATION, DURATION],
  MB: [7, NAME],
  MG: [8, NAME],
  MR: [9, NAME],
  PTR: [12, NAME],
  HINFO: [13, STRING, STRING],
  MINFO: [14, NAME, NAME],
  MX: [15, U16, NAME],
  TXT: [16, ...STRINGS],
  RP: [17, NAME, NAME],
  AFSDB: [18, U16, NAME],
  RT: [21, U16, NAME],
  KEY: [25, U16, U8, ALGORITHM, BASE64],
  PX: [26, U16, NAME, NAME],
  GPOS: [27, STRING, STRING, STRING],
  AAAA: [28, IPV6],
  LOC: [29, LOCATION],
  SRV: [33, U16, U16, U16, NAME],
  NAPTR: [35, U16, U16, STRING, STRING, SUBSTITUTION, NAME],
  KX: [36, U16, NAME],
  CERT: [37, CERTIFICATE_TYPE, U16, ALGORITHM, BASE64],
  DNAME: [39, NAME],
  APL: [42, repeated(ADDRESS_PREFIX)],
  DS: [43, U16, ALGORITHM, DIGEST_TYPE, digest({ 1: 20, 2: 32, 4: 48 })],
  SSHFP: [44, U8, U8, digest({ 1: 20, 2: 32 })],
  IPSECKEY: [45, U8, GATEWAY, BASE64],
  DHCID: [49, BASE64],
  TLSA: [52, U8, U8, U8, HEX],
  SMIMEA: [53, U8, U8, U8, HEX],
  NINFO: [56, ...STRINGS],
  OPENPGPKEY: [61, BASE64],
  CSYNC: [62, U32, U16, repeated(TYPE_LIST)],
  ZONEMD: [63, U32, U8, U8, digest({ 1: 48, 2: 64 })],
  SVCB: [64, U16, EXACT_NAME, SERVICE_PARAMETERS],
  HTTPS: [65, U16, EXACT_NAME, SERVICE_PARAMETERS],
  SPF: [99, ...STRINGS],
  NID: [104, U16, hexGroups(4, 4, ':')],
  L32: [105, U16, IPV4],
  L64: [106, U16, hexGroups(4, 4, ':')],
  LP: [107, U16, EXACT_NAME],
  EUI48: [108, hexGroups(6, 2, '-')],
  EUI64: [109, hexGroups(8, 2, '-')],
  URI: [256, U16, U16, TEXT],
  CAA: [257, U8, PROPERTY_TAG, TEXT],
  AVC: [258, ...STRINGS],
  RESINFO: [261, ...STRINGS],
  WALLET: [262, ...STRINGS],
} satisfies Record<string, [number, ...Field[]]>;
/** The types that only a signer may add to a zone. */
const SIGNER_TYPES = { RRSIG: 46, NSEC: 47, DNSKEY: 48, NSEC3: 50, NSEC3PARAM: 51, CDS: 59, CDNSKEY: 60 };

const FIELDS = new Map(
  Object.values(STATIC_TYPES).map(([number, ...fields]): [number, Field[]] => [number, fields]),
);
const NUMBERS = new Map([
  ...Object.entries(STATIC_TYPES).map(([name, [number]]) => [name, number] as const),
  ...Object.entries(SIGNER_TYPES),
]);

/** The numbers of the types by name. */
export const TYPE = Object.fromEntries(NUMBERS) as Readonly<
  Record<keyof typeof STATIC_TYPES | keyof typeof SIGNER_TYPES, number>
>;
/** Other types use the generic syntax of RFC 3597: `TYPE65280`, with data such as `\# 4 0a000001`. */
export type TypeName = keyof typeof TYPE | `TYPE${number}`;

/** Returns the number of a type. Throws `CONFIG_INVALID` if the type is unknown or not allowed in a zone. */
export function typeNumber(name: string): number {
  const number = /^TYPE\d+$/i.test(name) ? integer(name.slice(4), 0xffff) : NUMBERS.get(name.toUpperCase());
  if (number === undefined)
    refuse(`${name} is not a supported record type: write it as TYPEn \\# LENGTH HEX`);
  if (FIELDS.has(number)) return number;
  if (Object.values(SIGNER_TYPES).includes(number))
    refuse(
      `${name} belongs to a signed zone: use the unsigned file, and let Presage sign it with dns.dnssec`,
    );
  // OPT and the query types.
  if (number === 0 || number === 41 || (number >= 128 && number <= 255))
    refuse(`${name} is not allowed in a zone`);
  return number;
}

/**
 * Converts record data from presentation format, or the generic syntax of RFC 3597, to uncompressed wire form. The
 * rules of a known type apply to both. Appends `origin` to relative names. Throws `CONFIG_INVALID`.
 */
export function rdataBytes(type: TypeName, value: string, origin: Uint8Array): Buffer {
  const fields = FIELDS.get(typeNumber(type));
  const tokens = new Tokens(value);
  const generic = tokens.next === '\\#' ? genericData(tokens) : undefined;
  if (!fields) return generic ?? refuse('the data must be written as \\# LENGTH HEX');
  const data = generic ?? Buffer.concat(fields.map((field) => field.read(tokens, origin)));
  if (tokens.next !== undefined) refuse('too many fields');
  let at = 0;
  for (const field of fields) {
    at = field.end(data, at);
    if (at > data.length) refuse('the data is too short for its type');
  }
  return at < data.length ? refuse('the data is too long for its type') : data;
}

function genericData(tokens: Tokens): Buffer {
  const [, length = '', ...hex] = tokens.words();
  const data = decoded(hex.join(''), 'hex');
  return data.length === integer(length, 0xffff)
    ? data
    : refuse(`the data has ${data.length} bytes, not ${length}`);
}

/** Returns valid record data in the form in which it is compared and signed (RFC 4034 §6.2, RFC 6840 §5.1). */
export function canonicalRdata(type: number, rdata: Uint8Array): Buffer {
  const data = Buffer.from(rdata);
  let at = 0;
  for (const field of FIELDS.get(type) ?? []) {
    const end = field.end(data, at);
    if (field === NAME) data.write(nameKey(data.subarray(at, end)), at, 'latin1');
    at = end;
  }
  return data;
}

/** Encodes text as the data of a TXT record, in strings of at most 255 bytes. */
export function textRdata(text: string): Uint8Array {
  const bytes = Buffer.from(text, 'utf8');
  const pieces: Buffer[] = [];
  for (let at = 0; at === 0 || at < bytes.length; at += 255)
    pieces.push(characterString(bytes.subarray(at, at + 255)));
  return Buffer.concat(pieces);
}
