import { networkInterfaces } from 'node:os';
import type { ConfigPath } from './keys.ts';
import { isLoopback, printEndpoint } from './units.ts';

/**
 * Folder of the data directory with the key, the documents and the settings of a PoP that was invited, or has invited.
 * Its `presage.toml` ranks below the operator's own settings, so the command that starts the PoP can stay the same.
 */
export const MEMBERSHIP_FOLDER = 'cluster';
export const CONFIG_FILE = 'presage.toml';

/** The keys that describe the site `default` of a standalone PoP. In a cluster, the charter does that. */
export const DEFAULT_SITE_KEYS = [
  'origin',
  'preset',
  'trial',
  'domain',
  'zone',
  'acceptTerms',
  'authority',
] as const satisfies readonly ConfigPath[];

const interfaces = () => Object.values(networkInterfaces()).flatMap((list = []) => list);

/** Whether this machine has an address itself, and not through NAT. */
export const isOwnAddress = (host: string): boolean =>
  isLoopback({ host, port: 0 }) || interfaces().some(({ address }) => address === host);

/**
 * Returns where to listen for DNS queries to these public addresses. A local resolver often has port 53 on a loopback
 * address, which rules out the wildcard.
 */
export function dnsListeners(addresses: readonly string[], port: number): string[] {
  const behindNat = interfaces().flatMap(({ internal, family, address }) =>
    internal || family !== 'IPv4' ? [] : address,
  );
  const hosts = [addresses.filter(isOwnAddress), behindNat].find(({ length }) => length > 0) ?? ['0.0.0.0'];
  return hosts.map((host) => printEndpoint({ host, port }));
}

/** Returns the default of a listener that `domain` or `zone` implies. `values` has the keys before it. */
export function impliedDefault(path: ConfigPath, values: ReadonlyMap<ConfigPath, unknown>): unknown {
  if (path === 'http.listen' && values.get('domain')) return ['http://:80', 'https://:443'];
  if (path === 'dns.listen' && values.get('zone'))
    return dnsListeners((values.get('address') ?? []) as string[], 53);
  return undefined;
}
