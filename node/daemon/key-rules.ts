import { META } from '../../actors/storage/meta.ts';
import type { Actors } from '../../actors/supervision/actors.ts';
import type { Site } from '../../protocol/charter/charter.ts';
import { hash32 } from '../../protocol/math/rendezvous.ts';
import { queryRulesOf } from '../../protocol/sites/keying.ts';
import type { Store } from '../storage/storage.ts';

/** Deadline for writing a purge, real ms. */
const ISSUE_MS = 10_000;

/**
 * Purges the sites softly whose `normalise` or `key.query` has changed since the last call, even across restarts. A purge names a key,
 * so it misses responses that an earlier rule stored under other keys. They would return with that rule.
 */
export async function purgeRekeyedSites(
  sites: readonly Site[],
  { database, purges }: Pick<Store, 'database' | 'purges'>,
  notices: Actors['notices'],
): Promise<void> {
  const meta = database.table(META);
  for (const site of sites) {
    const { id, normalise } = site;
    const { dropParameters, sortParameters, ignoreQuery } = normalise;
    const rule = hash32(
      JSON.stringify([dropParameters.toSorted(), sortParameters, ignoreQuery, ...queryRulesOf(site)]),
    );
    const previous = await meta.get(`normalise ${id}`);
    if (previous === rule) continue;
    if (previous !== undefined) {
      const bodies = purges.purgesFor(id, { kind: 'prefix', prefix: '' }, true);
      const request = { kind: purges.name, bodies, wait: false };
      await notices.ask<unknown>((reply) => ({ type: 'issue', request, reply }), ISSUE_MS);
    }
    await meta.put(`normalise ${id}`, rule);
  }
}
