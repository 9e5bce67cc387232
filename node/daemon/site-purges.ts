import { META } from '../../actors/storage/meta.ts';
import type { Actors } from '../../actors/supervision/actors.ts';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { hash32 } from '../../protocol/core/math/rendezvous.ts';
import { queryRulesOf } from '../../protocol/sites/keying.ts';
import { routesOf } from '../../protocol/sites/origins.ts';
import { Sites } from '../../protocol/sites/sites.ts';
import type { Store } from '../storage/storage.ts';

/** Deadline for writing a purge, real ms. */
const ISSUE_MS = 10_000;

const hashOf = (value: unknown): number => hash32(JSON.stringify(value));

function keyRuleOf(site: Site): number {
  const { dropParameters, sortParameters, ignoreQuery } = site.normalise;
  return hashOf([dropParameters.toSorted(), sortParameters, ignoreQuery, ...queryRulesOf(site)]);
}

/** Returns a number for each origin of a site, together with the host name that it gets. */
function originsOf(site: Site): number[] {
  const [{ origin, originHost = '' }] = routesOf(site);
  return origin.map((url) => hashOf([(URL.parse(url)?.href ?? url).replace(/\/+$/, ''), originHost]));
}

/**
 * Purges the sites softly that have changed in one of these ways since the last call, even across restarts:
 *
 * - `normalise` or `key.query` differs. A purge names a key, so it misses responses that an earlier rule stored under
 *   other keys. They would return with that rule.
 * - No earlier origin remains, or `originHost` differs. The pages of a wrong origin must not outlive its correction.
 *
 * Each PoP issues its own purge, because it may have fetched under the old charter after another PoP's purge.
 */
export async function purgeChangedSites(
  sites: readonly Site[],
  { database, purges }: Pick<Store, 'database' | 'purges'>,
  notices: Actors['notices'],
): Promise<void> {
  const meta = database.table(META);
  for (const site of sites) {
    const { id } = site;
    const [rule, origins] = [keyRuleOf(site), originsOf(site)];
    const list = hashOf(origins.toSorted());
    // The row of an origin names the last list that contained it.
    const originKeys = origins.map((origin) => `origin ${id} ${origin}`);
    const [oldRule, oldList] = await Promise.all([meta.get(`normalise ${id}`), meta.get(`origins ${id}`)]);
    if (oldRule === rule && oldList === list) continue;
    const lastLists = await Promise.all(originKeys.map((key) => meta.get(key)));
    if ((oldRule ?? rule) !== rule || (oldList !== undefined && !lastLists.includes(oldList))) {
      const bodies = purges.purgesFor(id, { kind: 'prefix', prefix: '' }, true);
      const request = { kind: purges.name, bodies, wait: false };
      await notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), ISSUE_MS);
    }
    await meta.batch([
      { type: 'put', key: `normalise ${id}`, value: rule },
      ...[`origins ${id}`, ...originKeys].map((key) => ({ type: 'put' as const, key, value: list })),
    ]);
  }
}

/** Purges the sites after a canary that changes their cache keys, because purges and writes use those meanwhile. */
export async function forgetKeyRules(
  standing: readonly Site[],
  tried: readonly Site[],
  { database }: Pick<Store, 'database'>,
): Promise<void> {
  const before = new Sites({ sites: standing });
  for (const site of tried) {
    const old = before.ofId(site.id);
    if (old && keyRuleOf(old) !== keyRuleOf(site)) await database.table(META).put(`normalise ${site.id}`, 0);
  }
}
