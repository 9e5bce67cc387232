import * as v from 'valibot';
import { type Rule, rulesSchema } from '../../protocol/cluster/charter/rule.ts';
import type { SiteId } from '../../protocol/core/ids.ts';
import type { Database, TableSpec } from '../../protocol/core/ports/database.ts';
import { type SiteHistory, SitePeriods } from '../../protocol/sites/periods.ts';
import { recordTable } from './record-table.ts';

const instant = v.optional(v.object({ real: v.number(), demand: v.number() }));
const rules = v.custom<Rule[]>((value) => v.is(rulesSchema, value));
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
        rules,
        addressing: v.optional(v.object({ rules })),
        ownAddress: v.optional(v.union([v.string(), v.literal(false)])),
      }),
    ),
    v.minLength(1),
  ),
  version: v.number(),
  skippedAt: instant,
  hosts: v.optional(v.array(v.object({ name: v.string(), takenAt: instant }))),
});

export const SITE_PERIODS: TableSpec<SiteHistory> = recordTable('sitePeriods', history);

export async function readPeriods(database: Database): Promise<SitePeriods> {
  const histories: [SiteId, SiteHistory][] = [];
  for await (const [site, saved] of database.table(SITE_PERIODS).entries())
    histories.push([site as SiteId, saved]);
  return new SitePeriods(histories);
}
