import { BlockList, isIP } from 'node:net';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { RemoteRequest } from './request.ts';

/** Decides who may purge without a token. */
export class PurgeNetworks {
  readonly #listed: BlockList;
  readonly #proxies: BlockList;

  /** Takes `purge.networks` and `http.trusted`. */
  constructor(listed: readonly string[], proxies: readonly string[]) {
    this.#listed = listOf(listed);
    this.#proxies = listOf(proxies);
  }

  /**
   * Returns the address of the sender. Throws `PURGE_TOKEN` unless it is listed, and every proxy on its way is listed or
   * trusted. Otherwise, a proxy in a listed network would let the whole internet purge.
   */
  admit({ headers, address }: Pick<RemoteRequest, 'headers' | 'address'>): string {
    const forwarded = headers.get('x-forwarded-for') ?? headers.get('x-real-ip');
    if (forwarded === undefined && headers.has('forwarded'))
      throw new PresageError('PURGE_TOKEN', 'no token, and a proxy has not set X-Forwarded-For');
    const [sender = '', ...proxies] = [...(forwarded?.split(',') ?? []), address].map((hop) => hop.trim());
    const stranger = has(this.#listed, sender)
      ? proxies.find((hop) => !has(this.#listed, hop) && !has(this.#proxies, hop))
      : sender;
    if (stranger === undefined) return sender;
    throw new PresageError('PURGE_TOKEN', `no token, and ${stranger.slice(0, 64)} is not in purge.networks`);
  }
}

const familyOf = (address: string) => (isIP(address) === 6 ? 'ipv6' : 'ipv4');

const has = (list: BlockList, address: string): boolean =>
  isIP(address) !== 0 && list.check(address, familyOf(address));

function listOf(networks: readonly string[]): BlockList {
  const list = new BlockList();
  for (const network of networks) {
    const [address = '', length] = network.split('/');
    if (length === undefined) list.addAddress(address, familyOf(address));
    else list.addSubnet(address, Number(length), familyOf(address));
  }
  return list;
}
