import { isDeepStrictEqual } from 'node:util';
import type { Site } from '../../protocol/charter/charter.ts';
import { rulesOf } from '../../protocol/sites/ruling.ts';

/** Whether a site that is in both lists has other rules in the second. */
export const haveNewRules = (before: readonly Site[], after: readonly Site[]): boolean =>
  after.some((site) => {
    const old = before.find(({ id }) => id === site.id);
    return old !== undefined && !isDeepStrictEqual(rulesOf(old), rulesOf(site));
  });
