import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { rulesOf } from '../../protocol/sites/effective-rules.ts';

const shapeOf = (site: Site) => [rulesOf(site), site.normalise, site.origin, site.originHost];

/** Returns the sites that are in both lists, and have other rules, keys or origins in the second. */
export const withNewRules = (before: readonly Site[], after: readonly Site[]): Site[] =>
  after.filter((site) => {
    const old = before.find(({ id }) => id === site.id);
    return old !== undefined && !isDeepStrictEqual(shapeOf(old), shapeOf(site));
  });
