import { type Endpoint, isLoopback } from './units.ts';

/** Returns the host and port of a multiaddr such as `/ip4/192.0.2.1/tcp/7400`. */
export function endpointOf(multiaddr: string): Endpoint {
  const [, , host = '', , port] = multiaddr.split('/');
  return { host, port: Number(port) };
}

/** Adapts the default of `p2p.transfer`, so that it is reachable from where `p2p.listen` is, and no further. */
export function defaultTransfer(
  preset: Endpoint,
  p2p: { readonly listen: readonly string[]; readonly announce: readonly string[] },
): Endpoint {
  const endpoints = p2p.listen.map(endpointOf);
  const [first] = endpoints;
  if (!first) return preset;
  const isLocal = endpoints.every(isLoopback);
  const hasOneHost = endpoints.every(({ host }) => host === first.host);
  // No firewall needs a fixed port on loopback, and another PoP on this machine may need it for `p2p.listen`.
  const takesFreePort =
    (isLocal && p2p.announce.length === 0) || endpoints.some(({ port }) => port === preset.port);
  return { host: isLocal || hasOneHost ? first.host : preset.host, port: takesFreePort ? 0 : preset.port };
}
