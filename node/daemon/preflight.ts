import { once } from 'node:events';
import { createServer, isIP } from 'node:net';
import { PresageError } from '../../protocol/core/errors.ts';
import { declareLimit } from '../../protocol/core/ports/metrics.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { openToken } from '../admin/rpc/auth.ts';
import { socketPath } from '../admin/rpc/socket.ts';
import { loadIdentity } from '../cluster/identity.ts';
import { PurgeTokens } from '../cluster/purge-tokens.ts';
import { type Config, type ConfigPath, type Explained, isDefault } from '../config/config.ts';
import { openFilesLimit } from '../config/files-limit.ts';
import { httpListeners } from '../config/listeners.ts';
import { ZoneList } from '../dns/zones/list.ts';
import { readTls } from '../http/tls/certificates.ts';
import { readWebhookSecret } from '../ingest/signals/sources.ts';
import type { MetricsRegistry } from '../platform/metrics.ts';
import { fileShortage } from '../platform/open-files.ts';
import { clearSocket } from '../platform/unix-socket.ts';
import type { KeptSockets } from './kept-sockets.ts';
import { isPortTaken } from './listen-error.ts';
import { tryPorts } from './ports.ts';
import { readPurgeTls } from './purging.ts';

/** Listeners that take a free port if their default is in use. */
const MOVABLE: readonly ConfigPath[] = ['dns.listen', 'p2p.transfer'];

/** Throws `CONFIG_INVALID` if a setting needs another one that is missing. */
export function checkCombinations({ p2p, cluster, front, http }: Config): void {
  if (p2p.bootstrap.length > 0 && cluster.certificate === undefined)
    throw new PresageError(
      'CONFIG_INVALID',
      'p2p.bootstrap is set, but cluster.certificate is not: see `presage keys --help`',
    );
  if (front.kind && http.trusted.length === 0)
    throw new PresageError(
      'CONFIG_INVALID',
      "front.kind is set, but http.trusted is empty: add the front's address, such as 127.0.0.1",
    );
}

/** Warns if connections would fail for lack of file descriptors, and shows their limit in `status`. */
export function checkOpenFiles({ http }: Config, { log, metrics }: World): void {
  const max = openFilesLimit();
  if (max === undefined) return;
  declareLimit(metrics, 'process.files', { max });
  const shortage = fileShortage(max, http.connections);
  if (shortage) log.warn(shortage.what, { remedy: shortage.remedy });
}

/**
 * Tries every file and address that a start needs, and throws what that start would. It serves no client and no peer.
 * Call it before the format of the data directory changes, because the earlier release cannot take over afterwards.
 */
export async function preflight(
  explained: Explained,
  sockets: KeptSockets,
  world: World & { readonly metrics: MetricsRegistry },
): Promise<void> {
  await tryFiles(explained.config, world);
  await tryAddresses(explained, sockets);
}

async function tryFiles(config: Config, world: World & { readonly metrics: MetricsRegistry }): Promise<void> {
  const { dataDir, accessLog, geo, http, purge, rpc, signals } = config;
  const { charter } = await loadIdentity(config, world.clock.now());
  await ZoneList.read(config, () => charter);
  if (httpListeners(http).some(({ secure }) => secure)) await readTls(config);
  if (purge.listen) await Promise.all([readPurgeTls(config), new PurgeTokens(dataDir).load()]);
  if (rpc.listen) await openToken(dataDir);
  if (signals.webhook.listen) await readWebhookSecret(signals.webhook.secret);
  if (geo.database !== undefined) await (await import('../platform/geoip.ts')).openGeoip(geo.database);
  if (accessLog.format === 'off') return;
  const { AccessLog } = await import('../admin/telemetry/access-log.ts');
  await (await AccessLog.open(config, world)).close();
}

async function tryAddresses(explained: Explained, sockets: KeptSockets): Promise<void> {
  const { config } = explained;
  await clearSocket(socketPath(config.dataDir), 'STORE_LOCKED');
  for (const entry of config.http.listen) {
    if (!('path' in entry) || sockets.occupies({ ...entry, protocol: 'tcp' })) continue;
    await clearSocket(entry.path, 'CONFIG_INVALID');
    const server = createServer((client) => client.destroy()).listen(entry.path);
    await once(server, 'listening');
    await once(server.close(), 'close');
  }
  const tried = await tryPorts(config);
  const p2p = (version: 4 | 6) =>
    tried.filter(([{ key, host }]) => key === 'p2p.listen' && isIP(host) === version);
  // libp2p continues with IPv4 alone if no IPv6 address works.
  const lacksIpv6 = p2p(4).length > 0 && p2p(6).every(([, error]) => error);
  for (const [{ key, host, port, protocol }, error] of tried) {
    if (sockets.occupies({ host, port, protocol: protocol === 'TCP' ? 'tcp' : 'udp' }, error)) continue;
    const moves = MOVABLE.includes(key) && isDefault(explained, key) && isPortTaken(error);
    const isOmitted = lacksIpv6 && key === 'p2p.listen' && isIP(host) === 6;
    if (error && !moves && !isOmitted) throw error;
  }
}
