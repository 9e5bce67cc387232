import ipaddr from 'ipaddr.js';
import { PresageError } from './errors.ts';
import { Trie } from './network-trie.ts';

/** Length of the prefix of `::ffff:192.0.2.1` and of `64:ff9b::192.0.2.1`, bits. */
export const MAPPED_BITS = 96;
/** The prefix with which a socket for both versions reports IPv4 (RFC 4291). */
const MAPPED = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff];
/** The prefix behind which a translator puts an IPv4 address, for a network that has only IPv6 (RFC 6052). */
const NAT64 = [0, 0x64, 0xff, 0x9b, 0, 0, 0, 0, 0, 0, 0, 0];

/** Whether an IPv6 address stands for the IPv4 address in its last four bytes. The loopback of a translator is not ours. */
export function carriesIpv4(address: ArrayLike<number>): boolean {
  const has = (prefix: readonly number[]): boolean => prefix.every((byte, at) => address[at] === byte);
  return address.length === 16 && (has(MAPPED) || (has(NAT64) && address[12] !== 127));
}

/** Returns the IPv4 address for which an address stands, or else the address itself. */
export const clientBytes = (address: readonly number[]): readonly number[] =>
  carriesIpv4(address) ? address.slice(MAPPED_BITS / 8) : address;

/** Whether text is a complete address. The library alone would also accept `10.1.3` and octal numbers. */
export const isAddress = (text: string): boolean =>
  ipaddr.IPv4.isValidFourPartDecimal(text) || ipaddr.IPv6.isValid(text);

export interface IpNetwork {
  /** 4 or 16 bytes. */
  readonly bytes: readonly number[];
  /** Length of the prefix, bits. */
  readonly length: number;
}

/** Parses a CIDR network, or an address as a network of its own. An IPv4-mapped one becomes IPv4. Throws `CONFIG_INVALID`. */
export function parseNetwork(cidr: string): IpNetwork {
  const fail = () => new PresageError('CONFIG_INVALID', `not a network: ${cidr}`, { cidr });
  const [text = '', suffix, ...more] = cidr.trim().split('/');
  if (more.length > 0 || !isAddress(text) || text.includes('%')) throw fail();
  const bytes = ipaddr.parse(text).toByteArray();
  if (suffix !== undefined && !/^\d{1,3}$/.test(suffix)) throw fail();
  const length = suffix === undefined ? bytes.length * 8 : Number(suffix);
  if (length > bytes.length * 8) throw fail();
  const isMapped = length >= MAPPED_BITS && ipaddr.parse(text).range() === 'ipv4Mapped';
  return isMapped ? { bytes: bytes.slice(MAPPED_BITS / 8), length: length - MAPPED_BITS } : { bytes, length };
}

/** Returns a function that tells whether an address is in one of many networks, in a time that does not depend on them. */
export function networkSet(cidrs: readonly string[]): (address: ArrayLike<number>) => boolean {
  const tries = new Map<number, Trie>();
  for (const { bytes, length } of cidrs.map(parseNetwork))
    tries.getOrInsertComputed(bytes.length, () => new Trie()).add(bytes, length, 0);
  return (address) => (tries.get(address.length)?.find(address) ?? -1) >= 0;
}

/** Whether an address has a meaning only within one machine or organization, so that it tells no place. */
export const isPrivateAddress = networkSet([
  ...[
    '0.0.0.0/8',
    '10.0.0.0/8',
    '100.64.0.0/10',
    '127.0.0.0/8',
    '169.254.0.0/16',
    '172.16.0.0/12',
    '192.168.0.0/16',
  ],
  ...['::/127', 'fc00::/7', 'fe80::/10'],
]);

/** Returns the bytes of an address, 4 for an IPv4-mapped one, and none for other text. */
export const addressBytes = (text: string): readonly number[] =>
  isAddress(text) ? ipaddr.process(text).toByteArray() : [];
