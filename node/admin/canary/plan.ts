import { changedSites } from '../../../protocol/admin/canary/canary-sites.ts';
import type { Effect, Preview } from '../../../protocol/admin/canary/reports.ts';
import {
  type PopRehearsal,
  type Rehearsed,
  sumOfRehearsals,
} from '../../../protocol/admin/rehearsal/report.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import { charterWarnings } from '../../cluster/issue.ts';
import { listed } from '../../platform/wording.ts';
import type { Difference } from './difference.ts';
import { assess } from './risks.ts';

/** All that `presage apply` knows about a change before it is made. */
export interface ChangePlan {
  /** Empty if there is nothing to do. */
  readonly differences: Difference[];
  readonly effect: Effect;
  readonly rehearsal: Rehearsed;
  /** Why it needs `--force`. */
  readonly risks: string[];
  readonly warnings: string[];
  /** Whether there is something to try. */
  readonly changesSites: boolean;
  /** Whether there are risks or doubts, and clients on which they can show. */
  readonly needsCanary: boolean;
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
  rehearsals: readonly PopRehearsal[],
): ChangePlan {
  const { effect } = preview;
  const rehearsal = sumOfRehearsals(rehearsals);
  const known = { differences, effect, rehearsal };
  if (differences.length === 0)
    return { ...known, risks: [], warnings: [], changesSites: false, needsCanary: false };
  const { risks, warnings } = assess(before.sites, after.sites, preview);
  const harms = rehearsal.findings.map(({ url, before: was, after: is, pops }) => {
    const where = pops.length < rehearsal.pops.length ? ` at ${listed(pops)}` : '';
    return `${url}${where}: ${was} → ${is}`;
  });
  const changed = changedSites(before.sites, after.sites);
  const doubts = changed.length > 0 ? [...warnings, ...rehearsal.doubts] : [];
  const hasClients = preview.traffic > 0 || effect.sites.some(({ site }) => changed.includes(site));
  return {
    ...known,
    risks: [...harms, ...risks],
    warnings: [...charterWarnings(after, before), ...doubts],
    changesSites: changed.length > 0,
    needsCanary: hasClients && harms.length + risks.length + doubts.length > 0,
  };
}
