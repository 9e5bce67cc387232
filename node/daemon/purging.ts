import { PurgeLog } from '../../actors/invalidation/purge-log.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import { type LoggedPurge, PURGE_LOG_PROTOCOL } from '../../protocol/purge/invalidation/purge-log.ts';
import { PurgeApi } from '../admin/purge-api/api.ts';
import { listenForPurges } from '../admin/purge-api/listener.ts';
import { PurgeNetworks } from '../admin/purge-api/networks.ts';
import { PreloadRoutes } from '../admin/purge-api/preloads.ts';
import type { PreloadMethodNeeds } from '../admin/rpc/methods/preload.ts';
import { type PurgeNeeds, purgeOrderOf } from '../admin/rpc/methods/purge.ts';
import { type PurgesNeeds, purges } from '../admin/rpc/methods/purges.ts';
import { purgeTogether } from '../admin/rpc/results/purge-orders.ts';
import type { Config } from '../config/config.ts';
import { readTls } from '../http/tls/certificates.ts';
import type { OnClose, Pop } from './pop.ts';
import { type SharingNeeds, shareTokens } from './tokens.ts';

/** Interval at which acknowledgments are written to the purge log, real ms. */
const SAVE_MS = 2_000;

/** Opens the log of this PoP's purges. Peers can read it, except for the targets in sites that they may not know. */
export async function openPurgeLog(
  {
    store,
    census,
    streams,
    sites,
    audience,
  }: Pick<Pop, 'store' | 'census' | 'streams' | 'sites' | 'audience'>,
  { clock, log }: World,
  onClose: OnClose,
): Promise<PurgeLog> {
  const purgeLog = await PurgeLog.open({
    database: store.database,
    receipts: store.notices.ledger.receipts,
    clock,
    log,
    roster: () => census.others(),
  });
  streams.handle(PURGE_LOG_PROTOCOL, async (from, query) => {
    const allowed = new Set(sites.all.filter((site) => audience.allows(site, from)).map(({ id }) => id));
    const allowsAll = allowed.size === sites.all.length;
    const mayKnow = ({ site }: LoggedPurge) => (site === null ? allowsAll : allowed.has(site));
    return (await purgeLog.list(query)).map((purge) => (mayKnow(purge) ? purge : { ...purge, target: '' }));
  });
  const saving = setInterval(() => void purgeLog.save(), SAVE_MS);
  onClose('purge log', () => {
    clearInterval(saving);
    return purgeLog.save();
  });
  return purgeLog;
}

/** Reads the certificates of `purge.listen`. Throws `CONFIG_INVALID`. */
export const readPurgeTls = (config: Config) =>
  config.purge.tls.certificate === undefined
    ? readTls(config)
    : readTls({ http: { tls: { ...config.purge.tls, directory: undefined } } }, 'purge.tls');

/**
 * Accepts remote purges at the listeners of the sites, and at `purge.listen`, whose URL it returns. SIGHUP reloads
 * tokens and certificates.
 */
export async function openPurgeApi(
  daemon: PurgeNeeds &
    PurgesNeeds &
    PreloadMethodNeeds &
    World &
    SharingNeeds &
    Pick<Pop, 'edge'> & { readonly config: Config },
  onClose: OnClose,
): Promise<string | undefined> {
  const { config, tokens, sites, clock, log, metrics } = daemon;
  const { listen } = config.purge;
  const { signal } = new AbortController();
  const { handle, answer } = new PurgeApi({
    tokens,
    preloads: new PreloadRoutes(daemon),
    networks: new PurgeNetworks(config.purge.networks, config.http.trusted),
    sites,
    clock,
    log,
    metrics,
    orderOf: (wish) => purgeOrderOf(wish, daemon),
    purge: (orders, options) => purgeTogether(daemon, orders, options),
    purges: (params) => purges.call(params, daemon, { signal }),
  });
  daemon.edge.purger = answer;
  await tokens.load().catch((error: unknown) => {
    if (listen) throw error;
    log.error('purge tokens could not be read', { error });
  });
  await shareTokens(daemon, onClose);
  const listener = listen && (await listenForPurges(listen, await readPurgeTls(config), { handle, metrics }));
  const renew = () => listener && readPurgeTls(config).then((tls) => tls && listener.renew(tls));
  const reload = () =>
    Promise.all([tokens.reload(), renew()]).catch((error: unknown) =>
      log.error('tokens or certificates for purges could not be reloaded; keeping the previous ones', {
        error,
      }),
    );
  process.on('SIGHUP', reload);
  onClose('remote purges', () => {
    process.off('SIGHUP', reload);
    return listener?.close();
  });
  return listener?.url;
}
