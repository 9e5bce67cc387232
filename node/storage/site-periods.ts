import * as v from 'valibot';
import { type Rule, rulesSchema } from '../../protocol/cluster/charter/rule.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import type { Database, TableSpec } from '../../protocol/core/ports/database.ts';
import { type Instant, type SiteHistory, SitePeriods } from '../../protocol/sites/periods.ts';
import { recordTable } from './record-table.ts';

const instant = v.optional(v.object({ real: v.number(), demand: v.number() }));
const history: v.GenericSchema<unknown, SiteHistory> = v.object({
  periods: v.pipe(
    v.array(
      v.object({
        until: instant,
        origins: v.array(v.number()),
        lineage: v.number(),
        secret: v.number(),
        normalise: v.object({
          dropParameters: v.array(v.string()),
          sortParameters: v.boolean(),
          ignoreQuery: v.boolean(),
        }),
        rules: v.custom<Rule[]>((rules) => v.is(rulesSchema, rules)),
      }),
    ),
    v.minLength(1),
  ),
  version: v.number(),
  skippedAt: instant,
});

export const SITE_PERIODS: TableSpec<SiteHistory> = recordTable('sitePeriods', history);

/** If the clock has been set back, no period ends after `now`. New responses would otherwise count as old ones. */
export async function readPeriods(database: Database, now: Instant): Promise<SitePeriods> {
  const past = (at: Instant | undefined) =>
    at && { real: Math.min(at.real, now.real), demand: Math.min(at.demand, now.demand) };
  const histories: [SiteId, SiteHistory][] = [];
  for await (const [site, { periods: saved, version, skippedAt }] of database.table(SITE_PERIODS).entries()) {
    const periods = saved.map((period) => ({ ...period, until: past(period.until) }));
    histories.push([site as SiteId, { periods, version, skippedAt: past(skippedAt) }]);
  }
  return new SitePeriods(histories);
}
