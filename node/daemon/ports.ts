import { createSocket } from 'node:dgram';
import { once, setMaxListeners } from 'node:events';
import { createServer, isIPv6 } from 'node:net';
import type { Config, Endpoint } from '../config/config.ts';
import { type ConfigPath, PATHS, specOf } from '../config/keys.ts';
import { isIpv6Only, tcpListeners } from '../config/listeners.ts';
import { endpointOf } from '../config/transfer.ts';

type Protocol = 'TCP' | 'UDP';
/** Protocols of the listeners that do not use TCP alone. */
const PROTOCOLS: Partial<Record<ConfigPath, readonly Protocol[]>> = {
  'dns.listen': ['UDP', 'TCP'],
  'ingest.syslog': ['UDP'],
};

/** Listeners whose key does not end in `listen`. Other addresses, such as `front.address`, belong to other programs. */
const OTHER_LISTENERS: readonly ConfigPath[] = ['p2p.transfer', 'ingest.syslog'];

export interface Listener extends Endpoint {
  readonly key: ConfigPath;
  readonly protocol: Protocol;
}

/** Binds the ports of these keys for a moment. Returns each with the system's error, if there was one. */
export async function tryPorts(
  config: Config,
  keys = PATHS,
): Promise<(readonly [Listener, error: unknown])[]> {
  const tried: (readonly [Listener, unknown])[] = [];
  // Ports stay bound until the end, which reveals two settings with the same port.
  const bound = new AbortController();
  setMaxListeners(0, bound.signal);
  for (const listener of listenersOf(config, keys))
    tried.push([listener, await bind(listener, config, bound.signal).catch((error: unknown) => error)]);
  bound.abort();
  return tried;
}

function listenersOf(config: Config, keys: readonly ConfigPath[]): Listener[] {
  const endpointsOf = (key: ConfigPath): readonly Endpoint[] => {
    if (key.startsWith('p2p.') && config.cluster.certificate === undefined) return [];
    if (key === 'p2p.listen') return config.p2p.listen.map(endpointOf);
    if (key === 'http.listen') return tcpListeners(config.http);
    if (!key.endsWith('.listen') && !OTHER_LISTENERS.includes(key)) return [];
    const value = key.split('.').reduce<unknown>((section, name) => Object(section)[name], config);
    return [value ?? []].flat() as Endpoint[];
  };
  return keys.flatMap((key) =>
    endpointsOf(key).flatMap((endpoint) =>
      (PROTOCOLS[key] ?? ['TCP']).map((protocol) => ({ ...endpoint, key, protocol })),
    ),
  );
}

async function bind(
  { key, host, port, protocol }: Listener,
  { http }: Config,
  signal: AbortSignal,
): Promise<void> {
  // Other settings that take lists have an entry for each address family.
  const ipv6Only =
    key === 'http.listen'
      ? isIpv6Only({ host, port }, http.listen)
      : isIPv6(host) && specOf(key).kind.list === true;
  const socket =
    protocol === 'TCP'
      ? createServer((client) => client.destroy()).listen({ host, port, ipv6Only, signal })
      : createSocket({ type: isIPv6(host) ? 'udp6' : 'udp4', ipv6Only, signal }).bind(port, host);
  await once(socket, 'listening');
}
