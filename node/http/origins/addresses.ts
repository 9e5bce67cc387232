import ipaddr from 'ipaddr.js';

/** The only IPv6 range that is assigned for global use. */
const GLOBAL = ipaddr.IPv6.parseCIDR('2000::/3');
/** Addresses with which a network that has only IPv6 reaches IPv4 (RFC 6052). */
const NAT64 = ipaddr.IPv6.parseCIDR('64:ff9b::/96');

/** Whether an address belongs to the Internet, and not to this machine, a private network or a special range. */
export function isPublicAddress(text: string): boolean {
  if (!ipaddr.isValid(text)) return false;
  const address = ipaddr.process(text);
  if (address instanceof ipaddr.IPv4) return address.range() === 'unicast';
  if (address.match(NAT64)) return new ipaddr.IPv4(address.toByteArray().slice(12)).range() === 'unicast';
  return address.match(GLOBAL) && address.range() === 'unicast';
}
