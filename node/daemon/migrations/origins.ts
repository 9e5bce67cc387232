import { META } from '../../../actors/services/storage/meta.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { Database } from '../../../protocol/core/ports/database.ts';
import { periodOf, UNKNOWN_LINEAGE } from '../../../protocol/sites/periods.ts';
import { SITE_PERIODS } from '../../storage/site-periods.ts';

/**
 * Gives a first period to each site that has moved together with the upgrade. Earlier releases kept a hash of its list of
 * origins, and for each origin the hash of the last list that had it.
 */
export async function migrateOrigins(
  { sites, version }: Pick<Charter, 'sites' | 'version'>,
  database: Database,
): Promise<void> {
  const meta = database.table(META);
  await Promise.all(
    sites.map(async (site) => {
      const list = await meta.get(`origins ${site.id}`);
      if (list === undefined) return;
      const period = periodOf(site);
      const lists = await Promise.all(period.origins.map((one) => meta.get(`origin ${site.id} ${one}`)));
      const periods = [{ ...period, origins: [], lineage: UNKNOWN_LINEAGE }];
      if (!lists.includes(list)) await database.table(SITE_PERIODS).put(site.id, { periods, version });
      await meta.batch([{ type: 'del', key: `origins ${site.id}` }]);
    }),
  );
}
