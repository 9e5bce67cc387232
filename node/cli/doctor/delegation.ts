import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import type { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import { isIPv6 } from 'node:net';
import packet from 'dns-packet';
import { addressBytes } from '../../platform/address.ts';
import { type Finding, failure, ok, PROBE_MS, reasonOf, skipped, warning } from './finding.ts';

export interface DnsLookup {
  readonly resolver: Resolver;
  /** Port of all name servers. */
  readonly port: number;
  /** Addresses of all PoPs, if they are known. */
  readonly pops: readonly string[] | undefined;
}

/**
 * Follows the delegation of a zone to each of its name servers. Queries the parent zone directly: a resolver would
 * return the records of the zone itself as long as one server works.
 */
export async function checkDelegation(zone: string, lookup: DnsLookup): Promise<Finding[]> {
  const referral = await queryParent(zone, lookup).catch(reasonOf);
  if (typeof referral === 'string') {
    return [
      warning(
        `the parent zone of ${zone} cannot be queried: ${referral}`,
        'Allow outgoing DNS queries, or choose a resolver with --resolver.',
      ),
    ];
  }
  const records = [referral.answers, referral.authorities, referral.additionals].flatMap(
    (section) => section ?? [],
  );
  const valuesOf = (name: string, ...types: string[]) =>
    records.flatMap((record) =>
      types.includes(record.type) && record.name.toLowerCase() === name && 'data' in record
        ? String(record.data).toLowerCase()
        : [],
    );
  const servers = [...new Set(valuesOf(zone, 'NS'))];
  const remedy = `At your DNS provider, point NS records of ${zone} to two or more PoPs; see docs/guides/dns.md.`;
  if (servers.length === 0) return [failure(`${zone} is not delegated`, remedy)];
  const results = servers.map(async (server) => {
    const glue = valuesOf(server, 'A', 'AAAA');
    const addresses = glue.length > 0 ? glue : await addressesOf(server, lookup);
    if (addresses.length === 0)
      return [
        failure(`the name server ${server} has no address`, 'Add its A or AAAA record at your DNS provider.'),
      ];
    return Promise.all(addresses.map((address) => checkServer(zone, server, address, lookup)));
  });
  return [
    ...(await Promise.all(results)).flat(),
    ...(servers.length === 1 ? [warning(`${zone} has only one name server`, remedy)] : []),
  ];
}

async function checkServer(
  zone: string,
  server: string,
  address: string,
  { port, pops }: DnsLookup,
): Promise<Finding> {
  const subject = `${zone} is delegated to ${server} (${address})`;
  const remedy =
    'Set dns.listen of that PoP to port 53 and open it, or correct the records at your DNS provider.';
  const response = await query(address, port, { name: zone, type: 'SOA' }).catch(reasonOf);
  if (response === 'ENETUNREACH' || response === 'EAFNOSUPPORT')
    return skipped(`${subject}, to which this machine has no route`);
  if (typeof response === 'string') return failure(`${subject}, which fails: ${response}`, remedy);
  if (!response.flag_aa || !response.answers?.length)
    return failure(`${subject}, which does not serve it`, remedy);
  const isPop = pops?.some((pop) => String(addressBytes(pop)) === String(addressBytes(address))) ?? true;
  return isPop
    ? ok(subject)
    : warning(
        `${subject}, which is not a PoP`,
        'Correct the records at your DNS provider, unless the address leads to a PoP.',
      );
}

/** Requests the NS records of a zone from the servers of the closest zone above it. */
async function queryParent(zone: string, lookup: DnsLookup): Promise<packet.DecodedPacket> {
  const labels = zone.split('.');
  for (let from = 1; from <= labels.length; from += 1) {
    const servers = await lookup.resolver.resolveNs(`${labels.slice(from).join('.')}.`).catch((error) => {
      if (['ENODATA', 'ENOTFOUND'].includes(reasonOf(error))) return [];
      throw error;
    });
    if (servers.length === 0) continue;
    const addresses = (
      await Promise.all(servers.slice(0, 3).map((server) => addressesOf(server, lookup)))
    ).flat();
    const responses = addresses.map((address) => query(address, lookup.port, { name: zone, type: 'NS' }));
    return Promise.any(responses).catch(() => Promise.reject(new Error('none of its name servers responds')));
  }
  throw new Error('the resolver knows no name server for it');
}

async function addressesOf(name: string, { resolver }: DnsLookup): Promise<string[]> {
  const families = [resolver.resolve4(name), resolver.resolve6(name)];
  return (await Promise.all(families.map((addresses) => addresses.catch(() => [])))).flat();
}

async function query(
  address: string,
  port: number,
  question: packet.Question,
): Promise<packet.DecodedPacket> {
  const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4');
  const message = packet.encode({ type: 'query', id: randomInt(0x10000), questions: [question] });
  let retries: NodeJS.Timeout | undefined;
  try {
    socket.connect(port, address);
    await once(socket, 'connect');
    socket.send(message);
    retries = setInterval(() => socket.send(message), PROBE_MS / 3);
    const [response] = await once(socket, 'message', { signal: AbortSignal.timeout(PROBE_MS) });
    return packet.decode(response);
  } finally {
    clearInterval(retries);
    socket.close();
  }
}
