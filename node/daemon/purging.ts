import { PurgeLog } from '../../actors/storage/purge-log.ts';
import { siteAllows } from '../../protocol/charter/charter.ts';
import { type LoggedPurge, PURGE_LOG_PROTOCOL } from '../../protocol/invalidation/purge-log.ts';
import type { World } from '../../protocol/ports/world.ts';
import type { OnClose, Pop } from './pop.ts';

/** Interval at which acknowledgments are written to the purge log, real ms. */
const SAVE_MS = 2_000;

/** Opens the log of this PoP's purges. Peers can read it, except for the targets in sites that they may not know. */
export async function openPurgeLog(
  { store, network, streams, sites, nameOf }: Pick<Pop, 'store' | 'network' | 'streams' | 'sites' | 'nameOf'>,
  { clock, log }: World,
  onClose: OnClose,
): Promise<PurgeLog> {
  const purgeLog = await PurgeLog.open({
    ...{ database: store.database, receipts: store.notices.ledger.receipts, clock, log },
    roster: () => network?.known() ?? [],
  });
  streams.handle(PURGE_LOG_PROTOCOL, async (from, query) => {
    const allowed = new Set(
      sites.all.filter((site) => siteAllows(site, nameOf(from) ?? '')).map(({ id }) => id),
    );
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
