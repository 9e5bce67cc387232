import { changedSites } from '../../../protocol/admin/canary/canary-sites.ts';
import type { Effect, Preview } from '../../../protocol/admin/canary/reports.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { countryWarnings } from '../../../protocol/cluster/charter/countries.ts';
import { siteWarnings } from '../../../protocol/sites/warnings.ts';
import { accessWarnings } from '../../cluster/access-warnings.ts';
import { secretWarnings } from '../../cluster/origin-toml.ts';
import type { Difference } from './difference.ts';
import { assess } from './risks.ts';

/** All that `presage apply` knows about a change before it is made. */
export interface ChangePlan {
  /** Empty if there is nothing to do. */
  readonly differences: Difference[];
  readonly effect: Effect;
  /** Why it needs `--force`. */
  readonly risks: string[];
  readonly warnings: string[];
  /** Whether there is something to try. */
  readonly changesSites: boolean;
}

export const NO_PREVIEW: Preview = {
  effect: { requests: 0, sites: [], shifts: [] },
  traffic: 0,
  unreachable: [],
};

export function planOf(
  before: Charter,
  after: Charter,
  differences: Difference[],
  preview: Preview,
): ChangePlan {
  const { effect } = preview;
  if (differences.length === 0) return { differences, effect, risks: [], warnings: [], changesSites: false };
  const { risks, warnings } = assess(before.sites, after.sites, preview);
  return {
    differences,
    effect,
    risks,
    warnings: [
      ...accessWarnings(after, before),
      ...secretWarnings(after),
      ...siteWarnings(after.sites),
      ...countryWarnings(after),
      ...warnings,
    ],
    changesSites: changedSites(before.sites, after.sites).length > 0,
  };
}
