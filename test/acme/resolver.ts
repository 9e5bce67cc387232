import { createSocket } from 'node:dgram';
import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import packet from 'dns-packet';
import { isInZone } from '../../protocol/routing/text-record.ts';

/** The rest of the Internet's DNS: the operator's provider, and a resolver that follows its one delegation. */
export interface TestResolver {
  /** `HOST:PORT` */
  readonly address: string;
  /** A and CNAME records by name. */
  readonly hosts: Map<string, string>;
  readonly aliases: Map<string, string>;
  /** The names whose TXT records were requested from the delegated server. */
  readonly textQueries: readonly string[];
  /** Sends the TXT queries for `zone` to a DNS server at `HOST:PORT`. */
  delegate(zone: string, server: string): void;
  close(): void;
}

export async function startResolver(): Promise<TestResolver> {
  const hosts = new Map<string, string>();
  const aliases = new Map<string, string>();
  const delegated = new Map<string, Resolver>();
  const textQueries: string[] = [];

  async function answers(name: string, type: string): Promise<packet.Answer[]> {
    const alias = aliases.get(name);
    if (alias)
      return [{ name, type: 'CNAME', data: alias }, ...(type === 'CNAME' ? [] : await answers(alias, type))];
    const address = hosts.get(name);
    if (type === 'A' && address) return [{ name, type, data: address }];
    const [, server] = [...delegated].find(([zone]) => isInZone(name, zone)) ?? [];
    if (type !== 'TXT' || !server) return [];
    textQueries.push(name);
    return (await server.resolveTxt(name).catch(() => [])).map((data) => ({ name, type, data }));
  }

  const socket = createSocket('udp4', async (message, { port, address }) => {
    const { id, questions = [] } = packet.decode(message);
    const found = await answers(questions[0]!.name.toLowerCase(), questions[0]!.type);
    const flags = packet.RECURSION_DESIRED | packet.RECURSION_AVAILABLE;
    socket.send(packet.encode({ type: 'response', id, flags, questions, answers: found }), port, address);
  });
  await once(socket.bind(0, '127.0.0.1'), 'listening');
  return {
    address: `127.0.0.1:${socket.address().port}`,
    hosts,
    aliases,
    textQueries,
    delegate(zone, server) {
      const resolver = new Resolver();
      resolver.setServers([server]);
      delegated.set(zone, resolver);
    },
    close: () => void socket.close(),
  };
}
