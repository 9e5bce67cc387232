import { existsSync, readFileSync } from 'node:fs';
import { networkInterfaces } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import type { ConfigPath } from './keys.ts';
import { isLoopback, printEndpoint } from './units.ts';

/**
 * Folder of the data directory with the key, the documents and the settings of a PoP that was invited, or has invited.
 * Its `presage.toml` ranks below the operator's own settings, so the command that starts the PoP can stay the same.
 */
export const MEMBERSHIP_FOLDER = 'cluster';
export const CONFIG_FILE = 'presage.toml';

/** What the systemd unit uses. */
export const SERVICE = {
  user: 'presage',
  file: '/etc/presage/presage.toml',
  dataDir: '/var/lib/presage',
  lastRun: '/var/lib/presage/.last-run',
};
export const SERVICE_SOURCES = { file: SERVICE.file, cwd: SERVICE.dataDir };

/** Where the PoP of the service had its data and its certificate when it last started. */
export interface LastRun {
  readonly dataDir: string;
  readonly certificate?: string;
}

export function lastRun(): LastRun | undefined {
  try {
    const { dataDir, certificate } = JSON.parse(readFileSync(SERVICE.lastRun, 'utf8'));
    return { dataDir: resolve(dataDir), ...(certificate && { certificate: resolve(certificate) }) };
  } catch {
    return undefined;
  }
}

/** Returns the default of `dataDir` for the service. Up to release 0.5.0, that was `.presage` in its working directory. */
export function serviceDataDir(): string {
  const earlier = join(SERVICE.dataDir, '.presage');
  return lastRun()?.dataDir ?? (hasPop(earlier) ? earlier : SERVICE.dataDir);
}

/** Whether a PoP has run with this data directory, or has joined a cluster with it. */
export const hasPop = (dataDir: string): boolean =>
  ['db', MEMBERSHIP_FOLDER].some((name) => existsSync(join(dataDir, name)));

/** Whether a command means the PoP of the service: the machine has one, and the command has no other. */
export function meansService(
  { config, dataDir }: { readonly config?: unknown; readonly dataDir?: unknown },
  { env, cwd }: { readonly env: Readonly<Record<string, string | undefined>>; readonly cwd: string },
): boolean {
  const isNamed = config ?? dataDir ?? (env.PRESAGE_CONFIG || env.PRESAGE_DATA_DIR);
  return !isNamed && !existsSync(resolve(cwd, '.presage')) && existsSync(dirname(SERVICE.file));
}

/** The keys that describe the site `default` of a standalone PoP. In a cluster, the charter does that. */
export const DEFAULT_SITE_KEYS = [
  'origin',
  'hosts',
  'originHost',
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

/** Returns the IPv4 addresses at which other machines, or a NAT, reach this one. */
export const outerAddresses = (): string[] =>
  interfaces().flatMap(({ internal, family, address }) => (internal || family !== 'IPv4' ? [] : address));

/**
 * Returns where to listen for DNS queries to these public addresses. A local resolver often has port 53 on a loopback
 * address, which rules out the wildcard.
 */
export function dnsListeners(addresses: readonly string[], port: number): string[] {
  const hosts = [addresses.filter(isOwnAddress), outerAddresses()].find(({ length }) => length > 0) ?? [
    '0.0.0.0',
  ];
  return hosts.map((host) => printEndpoint({ host, port }));
}

/** Returns the default of a listener that `domain` or `zone` implies. `values` has the keys before it. */
export function impliedDefault(path: ConfigPath, values: ReadonlyMap<ConfigPath, unknown>): unknown {
  if (path === 'http.listen' && values.get('domain')) return ['http://:80', 'https://:443'];
  if (path === 'dns.listen' && values.get('zone'))
    return dnsListeners((values.get('address') ?? []) as string[], 53);
  return undefined;
}
