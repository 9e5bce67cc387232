import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../../protocol/cluster/charter/charter.ts';
import { rulesOf } from '../../protocol/sites/effective-rules.ts';

/** Returns the sites that are in both lists, and have other rules in the second. */
export const withNewRules = (before: readonly Site[], after: readonly Site[]): Site[] =>
  after.filter((site) => {
    const old = before.find(({ id }) => id === site.id);
    return old !== undefined && !isDeepStrictEqual(rulesOf(old), rulesOf(site));
  });
