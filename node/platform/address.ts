import { isIP, isIPv6 } from 'node:net';
import ipaddr from 'ipaddr.js';
import { carriesIpv4 } from '../../protocol/core/networks.ts';

/** Matches every spelling of an IPv6 address that carries an IPv4 one, and few others. It saves parsing the rest. */
const MAY_CARRY_IPV4 = /^(?:[0:]+ffff|0*64:ff9b):/i;

/** Formats an address of 4 or 16 bytes. IPv6 addresses are not compressed with `::`. */
export function addressText(bytes: Uint8Array): string {
  if (bytes.length === 4) return `${bytes[0]}.${bytes[1]}.${bytes[2]}.${bytes[3]}`;
  const groups = Buffer.from(bytes);
  let text = '';
  for (let i = 0; i < 16; i += 2) text += `${i ? ':' : ''}${groups.readUInt16BE(i).toString(16)}`;
  return text;
}

/** Parses an IPv4 or IPv6 address. Returns `undefined` for any other text. */
export function addressBytes(text: string): Uint8Array | undefined {
  const v4 = new Uint8Array(4);
  if (parseV4(text, v4)) return v4;
  if (!isIPv6(text)) return undefined;
  return Uint8Array.from(ipaddr.parse(withoutZone(text)).toByteArray());
}

function withoutZone(address: string): string {
  const zone = address.indexOf('%');
  return zone < 0 ? address : address.slice(0, zone);
}

/** Parses dotted decimal into `out` without allocating. Returns false if the text is malformed. */
function parseV4(text: string, out: Uint8Array): boolean {
  let part = 0;
  let value = -1;
  for (let i = 0; i <= text.length; i += 1) {
    const code = i === text.length ? 46 : text.charCodeAt(i);
    if (code === 46) {
      if (value < 0 || value > 255 || part > 3) return false;
      out[part] = value;
      part += 1;
      value = -1;
    } else if (code >= 48 && code <= 57) value = Math.max(0, value) * 10 + code - 48;
    else return false;
    if (value > 255) return false;
  }
  return part === 4;
}

/**
 * Parses the address of a client. One that is mapped or translated from IPv4 gets its 4 bytes, or all such clients would
 * count as one. Caches the last result, because resolvers send in bursts.
 */
export function senderAddress(text: string): Uint8Array {
  if (text === lastText) return lastBytes;
  const bare =
    text.startsWith('::ffff:') && !text.includes(':', 7) && text.includes('.') ? text.slice(7) : text;
  const bytes = addressBytes(bare) ?? new Uint8Array(4);
  lastBytes = carriesIpv4(bytes) ? bytes.slice(-4) : bytes;
  lastText = text;
  return lastBytes;
}

let lastText = '';
let lastBytes: Uint8Array = new Uint8Array(4);

/** Returns the IPv4 address that an IPv6 address carries. Any other text stays as it is. */
export function plainAddress(text: string): string {
  const bytes = MAY_CARRY_IPV4.test(text) && isIPv6(text) ? senderAddress(text) : undefined;
  return bytes?.length === 4 ? addressText(bytes) : text;
}

/** Returns the version of IP with which a client has set out. */
export const familyOf = (address: string): 'v4' | 'v6' => (plainAddress(address).includes('.') ? 'v4' : 'v6');

/** Returns a key for the /24 (IPv4, also mapped) or /48 (IPv6) of an address, or '' if the address is invalid. */
export function prefixOf(address: string): string {
  const bare = withoutZone(address);
  const version = isIP(bare);
  if (version !== 6) return version === 4 ? bare.slice(0, bare.lastIndexOf('.')) : '';
  const bytes = senderAddress(bare);
  return bytes.subarray(0, bytes.length === 4 ? 3 : 6).join('.');
}

/** Whether an address is 127.0.0.1 or ::1, from which programs on this machine connect by default. */
export function isLocalhost(bytes: Uint8Array): boolean {
  const last = bytes.length - 1;
  if (bytes[0] !== (last === 3 ? 127 : 0) || bytes[last] !== 1) return false;
  for (let i = 1; i < last; i += 1) if (bytes[i] !== 0) return false;
  return true;
}

/** Returns the first address of the /24 or /48 network. */
export function networkOf(address: string): string {
  if (!ipaddr.isValid(address)) return '';
  const bytes = ipaddr.process(plainAddress(address)).toByteArray();
  return ipaddr.fromByteArray(bytes.fill(0, bytes.length === 4 ? 3 : 6)).toString();
}

/** Returns the addresses that count as one client, as `from` spells them: an IPv4 address, or a /64. */
export const clientRangeOf = (address: string): string => rangeOf(address, 4, 8);

/** Returns the /24 or /48 of an address, as `from` spells it. */
export const networkRangeOf = (address: string): string => rangeOf(address, 3, 6);

/** Keeps so many bytes of an address of each version. Returns an empty text for a local socket. */
function rangeOf(address: string, ofV4: number, ofV6: number): string {
  if (address === '') return '';
  const bytes = senderAddress(address).slice();
  if (bytes.length === 16) return `${ipaddr.fromByteArray([...bytes.fill(0, ofV6)])}/${8 * ofV6}`;
  return addressText(bytes.fill(0, ofV4)) + (ofV4 < 4 ? `/${8 * ofV4}` : '');
}
