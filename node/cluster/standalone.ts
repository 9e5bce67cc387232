import { createHash, generateKeyPairSync, type KeyObject } from 'node:crypto';
import { isIP } from 'node:net';
import { dirname } from 'node:path';
import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import { encodeCharter } from '../../protocol/cluster/charter/document.ts';
import { type Cluster, type Genesis, genesisOf } from '../../protocol/cluster/membership/genesis.ts';
import { rawPublicKey } from '../../protocol/cluster/membership/pop-key.ts';
import { coded, PresageError } from '../../protocol/core/errors.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Gossip } from '../../protocol/core/ports/gossip.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { Streams } from '../../protocol/core/ports/streams.ts';
import type { Transfers } from '../../protocol/core/ports/transfers.ts';
import { routesOf } from '../../protocol/sites/origins.ts';
import type { Config, ConfigPath } from '../config/config.ts';
import { DEFAULT_SITE_KEYS } from '../config/implied.ts';
import { printListener, tcpListeners } from '../config/listeners.ts';
import { isLoopback } from '../config/units.ts';
import { charterFromTable, siteSecret } from './charter-toml.ts';

/** Cluster name in the genesis and the charter of a standalone PoP. */
const CLUSTER = 'lone';
/** Id of the site that the key `origin` stands for. */
export const DEFAULT_SITE = 'default';

/** The configuration keys from which the sites of a standalone PoP follow, besides `Config.tables`. */
export const SITE_KEYS: readonly ConfigPath[] = [
  ...DEFAULT_SITE_KEYS,
  'http.prefetch',
  'http.warm',
  'http.spotChecks',
  'http.httpsRedirect',
  'http.clientAddress',
  'http.shareCookies',
];

export const standaloneCluster = (key: KeyObject): Cluster => ({
  operatorKey: rawPublicKey(key),
  name: CLUSTER,
  generation: 1,
});

export const standaloneGenesis = (key: KeyObject): Genesis => genesisOf(standaloneCluster(key));

export const isWildcard = (host: string): boolean => host === '0.0.0.0' || host === '::';

/** Returns the addresses that DNS gives for a standalone PoP: by default, those on which it serves HTTP. */
export function standaloneAddresses({ address, http }: Pick<Config, 'address' | 'http'>): readonly string[] {
  const hosts = new Set(tcpListeners(http).map(({ host }) => host));
  return address ?? [...hosts].filter((host) => isIP(host) !== 0 && !isWildcard(host));
}

/**
 * Returns the charter of a standalone PoP: one region, the sites of its file and, if `origin` is set, the site
 * `default`. The PoP is its own operator, so secrets are derived from its key, and key16s survive a restart. Throws
 * `CONFIG_INVALID`.
 */
export function standaloneCharter(config: Config, key: KeyObject): Charter {
  const { file } = config.tables;
  const genesis = standaloneGenesis(key);
  try {
    const alone = (id: unknown) => ({
      shield: 'off',
      ...(id === DEFAULT_SITE && { secret: defaultSecret(key) }),
    });
    const table = { ...standaloneTables(config, alone), version: 1, regions: [config.region] };
    const charter = charterFromTable(table, CLUSTER, genesis, key, undefined, file && dirname(file));
    // Only encoding checks names, sizes and conflicts between sites.
    encodeCharter(charter, genesis, key);
    checkHosts(config, charter);
    return { ...charter, version: 0, epochMs: config.epoch.length };
  } catch (error) {
    const { code, message } = coded(error);
    if (code === 'INTERNAL') throw error;
    throw new PresageError('CONFIG_INVALID', file ? `${file}: ${message}` : message, { file }, error);
  }
}

/** Throws if `origin` would get any Host from other machines, and the operator has not said so. Presets for mirrors replace it. */
function checkHosts({ origin, hosts, domain, http }: Config, { sites }: Charter): void {
  const outer = tcpListeners(http).find((listener) => !isLoopback(listener));
  const site = sites.find(({ id }) => id === DEFAULT_SITE);
  if (origin === undefined || !site || !outer || hosts || domain || routesOf(site)[0].originHost) return;
  throw new PresageError(
    'CONFIG_INVALID',
    `origin = ${JSON.stringify(origin)}: clients of ${printListener(outer)} could name any virtual host of the origin, also an internal one. ` +
      'Add --hosts NAME (or "*" to allow that), --domain NAME or --origin-host NAME',
  );
}

/** Like `standaloneCharter`, for commands that only inspect the sites. Their secrets are random. */
export const previewCharter = (config: Config): Charter =>
  standaloneCharter(config, generateKeyPairSync('ed25519').privateKey);

/**
 * Returns `[acme]` and the `[[sites]]`, with the defaults of this PoP and those of `defaultsOf`. The reader of charters
 * refuses whatever is malformed.
 */
export function standaloneTables(
  { origin, hosts, originHost, preset, trial, domain, zone, acceptTerms, authority, http, tables }: Config,
  defaultsOf: (id: unknown) => object = () => ({}),
): Record<string, unknown> {
  const { sites = [] } = tables.values;
  if (!Array.isArray(sites)) return tables.values;
  const defaults = {
    ...(http.prefetch && { prefetch: http.prefetch === 'on' }),
    ...(http.warm === 'off' && { warm: false }),
    ...(http.spotChecks === 'off' && { spotChecks: false }),
    ...(http.httpsRedirect === 'on' && { httpsRedirect: true }),
    ...(http.clientAddress === 'off' && { clientAddress: false }),
    ...(http.clientAddress === 'passed' && { clientAddress: 'passed' }),
    ...(http.shareCookies === 'on' && { shareCookies: true }),
  };
  const own = {
    id: DEFAULT_SITE,
    hosts: domain ?? hosts ?? ['*'],
    origin,
    ...(originHost && { originHost }),
    ...(preset && { preset, ...(trial === 'on' && { trial: true }) }),
    ...(domain && { certificate: 'auto', httpsRedirect: true }),
    ...(zone && { zone }),
  };
  return {
    ...(acceptTerms === 'on' && { acme: { acceptTerms: true, ...(authority && { directory: authority }) } }),
    ...tables.values,
    sites: [...sites, ...(origin === undefined ? [] : [own])].map((site) => ({
      ...defaults,
      ...defaultsOf(site.id),
      ...site,
    })),
  };
}

/** Returns the secret of a site of a standalone PoP, unless the site states one. */
export const standaloneSecret = (key: KeyObject, site: string): Uint8Array =>
  site === DEFAULT_SITE
    ? Buffer.from(defaultSecret(key), 'hex')
    : siteSecret(key, standaloneGenesis(key), site);

/** Returns the secret of the site `default` in hex. Responses that earlier releases stored are found only with it. */
function defaultSecret(key: KeyObject): string {
  const seed = Buffer.from(key.export({ format: 'jwk' }).d ?? '', 'base64url');
  return createHash('sha256').update('presage/lone-site/1\0').update(seed).digest('hex');
}

/** Returns network ports without peers, so that a standalone PoP runs the usual actors without loading libp2p. */
export function standaloneNetwork(self: PopId): {
  readonly gossip: Gossip;
  readonly streams: Streams;
  readonly peers: Peers;
  readonly transfers: Transfers;
} {
  const refuse = () => {
    throw new PresageError('PEER_UNKNOWN', 'a standalone PoP has no peers');
  };
  return {
    gossip: { publish: async () => undefined, subscribe: () => undefined },
    streams: { call: async () => refuse(), speaks: () => false, handle: () => undefined },
    transfers: {
      permit: refuse,
      fetch: async () => refuse(),
      prepare: () => undefined,
      problem: () => undefined,
      receivers: async () => 0,
    },
    peers: { self, connected: () => [], roundTripMs: () => undefined, watch: () => () => undefined },
  };
}
