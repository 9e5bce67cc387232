import { isIP } from 'node:net';
import { dirname, resolve } from 'node:path';
import { stringify } from 'smol-toml';
import { SURVEY_CALL } from '../../protocol/admin/operator/calls.ts';
import { encodeCharter } from '../../protocol/cluster/charter/document.ts';
import { issueCertificate } from '../../protocol/cluster/membership/certificate.ts';
import type { RegionId } from '../../protocol/core/ids.ts';
import type { Config } from '../config/config.ts';
import { specOf } from '../config/keys.ts';
import { tcpListeners } from '../config/listeners.ts';
import { endpointOf } from '../config/transfer.ts';
import { type Endpoint, isLoopback, printDuration } from '../config/units.ts';
import { VERSION } from '../platform/version.ts';
import { toPem } from './files.ts';
import type { Identity } from './identity.ts';
import { splitAddresses } from './issue.ts';
import { encodeExport } from './recovery.ts';
import type { Table } from './rule-toml.ts';
import {
  isWildcard,
  standaloneAddresses,
  standaloneCharter,
  standaloneCluster,
  standaloneTables,
} from './standalone.ts';

// A standalone PoP is a cluster of one, and its own operator. It grows in the way in which a cluster survives the loss
// of its key (`recovery.ts`): it exports its documents, and a cluster with a new operator.key succeeds it. The PoP keeps
// its key, and the sites their secrets, so stored responses, purges, TLS certificates and signed URLs all stay valid.

/** The region of a PoP for which the operator names none. Clients go to the region of the nearest PoP. */
export const ownRegionOf = (name: string): RegionId => name.replaceAll('.', '-').slice(0, 32) as RegionId;

/**
 * Returns the file of `presage export`, with the sites as a charter in TOML. The same configuration gives the same text.
 * `guess` is the address of this machine if the configuration names none.
 */
export function exportStandalone(config: Config, { privateKey, own }: Identity, guess?: string): string {
  const { genesis, name } = own.certificate;
  const stated = standaloneAddresses(config);
  const addresses = stated.length === 0 && guess ? [guess] : stated;
  const isLocal = addresses.every((host) => isLoopback({ host, port: 0 }));
  const portOf = (listeners: readonly Endpoint[]) =>
    listeners.find((one) => isLocal || !isLoopback(one))?.port ?? 0;
  const http = tcpListeners(config.http);
  const region = config.region === specOf('region').default ? ownRegionOf(name) : config.region;
  const ports = {
    http: portOf(http.filter(({ secure }) => !secure)),
    https: portOf(http.filter(({ secure }) => secure)),
    dns: portOf(config.dns.listen),
  };
  const signed = issueCertificate(
    { ...own.certificate, ...splitAddresses(addresses), region, ports, notBefore: 0 },
    privateKey,
  );
  const self = {
    signed,
    addresses: peerAddressesOf(config, addresses),
    release: VERSION,
    features: undefined,
  };
  const charter = encodeCharter(
    { ...standaloneCharter(config, privateKey), version: 1 },
    genesis,
    privateKey,
  );
  const survey = SURVEY_CALL.reply.encode({ pops: [self], revocations: undefined });
  return (
    encodeExport(standaloneCluster(privateKey), charter, survey) +
    toPem('SOURCE', Buffer.from(sourceOf(config, region)))
  );
}

/** Returns where the PoP will listen for peers: first for this machine, and last for others. */
function peerAddressesOf({ p2p }: Config, addresses: readonly string[]): string[] {
  return p2p.listen.slice(0, 1).flatMap((listen) => {
    const { host, port } = endpointOf(listen);
    if (!isWildcard(host)) return listen;
    return [host === '::' ? '::1' : '127.0.0.1', ...addresses.slice(0, 1)].map(
      (one) => `/ip${isIP(one)}/${one}/tcp/${port}`,
    );
  });
}

function sourceOf(config: Config, region: RegionId): string {
  // The charter will be in another directory.
  const located = (table: Table, key: string): Table =>
    table[key] ? { ...table, [key]: resolve(dirname(config.tables.file ?? '.'), String(table[key])) } : table;
  const absolute = (key: string, value: Table) => {
    if (key === 'originTls') return located(value, 'ca');
    if (key === 'body') return located(value, 'file');
    if (key !== 'errorPages') return value;
    return Object.fromEntries(
      Object.entries(value).map(([status, page]) => [status, located(page as Table, 'file')]),
    );
  };
  const tables = JSON.parse(JSON.stringify(standaloneTables(config), absolute));
  return stringify({ regions: [region], epoch: printDuration(config.epoch.length), ...tables });
}
