import { expect, it } from 'vitest';
import { META } from '../../../actors/services/storage/meta.ts';
import { readSite } from '../../../node/cluster/site-toml.ts';
import { migrateOrigins } from '../../../node/daemon/migrations/origins.ts';
import { systemClock } from '../../../node/platform/clock.ts';
import { readPeriods, SITE_PERIODS } from '../../../node/storage/site-periods.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';
import type { Stamped } from '../../../protocol/sites/periods.ts';
import { VirtualDatabase } from '../../sim/world/database.ts';

/** What 0.3.0 has written for a site that has moved from a.test to the list of b.test and c.test. */
const ROWS = {
  'origins www': 2715984052,
  'origin www 1564581702': 1947581155,
  'origin www 3007294679': 2715984052,
  'origin www 667361611': 2715984052,
};
const STORED = { site: 'www', key: 'www/', requestedAt: 0 } as Stamped;
const NOW = { real: 60_000, demand: 60_000 };

/** Starts a PoP on these rows, once with each version of the site. Returns whether its old response is then set aside. */
async function upgrade(rows: Record<string, number>, ...versions: object[]): Promise<boolean[]> {
  const conditions = () => ({ minMs: 0, maxMs: 0 });
  const database = new VirtualDatabase().open({ clock: systemClock, random: seededRandom(1), conditions });
  await database.table(META).batch(Object.entries(rows).map(([key, value]) => ({ type: 'put', key, value })));
  const results: boolean[] = [];
  for (const [version, keys] of versions.entries()) {
    const sites = [
      { ...readSite({ id: 'www', hosts: ['www'], ...keys }), secret: Buffer.alloc(32), accessKeys: [] },
    ];
    await migrateOrigins({ sites, version }, database);
    const periods = await readPeriods(database);
    for (const [site, history] of periods.follow(sites, version, NOW))
      await database.table(SITE_PERIODS).put(site, history);
    results.push(periods.isSetAside(STORED));
  }
  return results;
}

it.each([
  ['keeps', { origin: ['http://b.test/', 'http://c.test'] }],
  ['keeps', { origin: 'http://c.test' }],
  ['sets aside', { origin: 'http://a.test' }],
  ['sets aside', { origin: 'http://d.test' }],
  ['sets aside', { origin: 'http://b.test', originHost: 'other' }],
])('An upgrade %s the responses under %j, also after a restart', async (effect, site) => {
  expect(await upgrade(ROWS, site, site)).toEqual([effect !== 'keeps', effect !== 'keeps']);
});

it.each([ROWS, {}])('A move after an upgrade can be taken back (%#)', async (rows) => {
  const versions = [...'bdb'].map((name) => ({ origin: `http://${name}.test` }));
  expect(await upgrade(rows, ...versions)).toEqual([false, true, false]);
});
