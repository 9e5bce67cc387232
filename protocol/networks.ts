import ipaddr from 'ipaddr.js';
import { PresageError } from './errors.ts';

/** Whether text is a complete address. The library alone would also accept `10.1.3` and octal numbers. */
export const isAddress = (text: string): boolean =>
  ipaddr.IPv4.isValidFourPartDecimal(text) || ipaddr.IPv6.isValid(text);

export interface Network {
  /** 4 or 16 bytes. */
  readonly bytes: readonly number[];
  /** Length of the prefix, bits. */
  readonly length: number;
}

/** Parses a CIDR network, or an address as a network of its own. Throws `CONFIG_INVALID`. */
export function parseNetwork(cidr: string): Network {
  const fail = () => new PresageError('CONFIG_INVALID', `not a network: ${cidr}`, { cidr });
  const [text = '', suffix, ...more] = cidr.trim().split('/');
  if (more.length > 0 || !isAddress(text) || text.includes('%')) throw fail();
  const bytes = ipaddr.parse(text).toByteArray();
  if (suffix !== undefined && !/^\d{1,3}$/.test(suffix)) throw fail();
  const length = suffix === undefined ? bytes.length * 8 : Number(suffix);
  if (length > bytes.length * 8) throw fail();
  return { bytes, length };
}

/** Returns the bytes of an address, 4 for an IPv4-mapped one, and none for other text. */
export const addressBytes = (text: string): readonly number[] =>
  isAddress(text) ? ipaddr.process(text).toByteArray() : [];

export const isInNetwork = (address: readonly number[], { bytes, length }: Network): boolean =>
  address.length === bytes.length &&
  bytes.every((byte, at) => (byte ^ address[at]!) >> Math.min(8, Math.max(0, 8 * (at + 1) - length)) === 0);
