import * as v from 'valibot';
import { isOutage, type Problem } from '../../../../protocol/core/problems.ts';
import { counted, span } from '../../../platform/terminal.ts';
import { asSentence, listed } from '../../../platform/wording.ts';
import { instant, list, text } from './fields.ts';

export const NO_SITE_FAILS = 'No site fails.';

/** Returns the sentence with which `status` and `doctor` begin if no site fails yet, but an origin does. */
export function originLine(problems: readonly Pick<Problem, 'code' | 'what'>[]): string | undefined {
  const down = problems.find(isOutage);
  return down && asSentence(down.what);
}

export const failingSites = list(
  v.object({
    site: text('Id of the site; empty in a row that stands for further sites'),
    what: text('How it fails, and since which change'),
    remedy: text('Advice for the operator'),
    since: instant('When it began'),
    pops: list(v.string(), 'Names of the PoPs at which it fails'),
  }),
  'Sites that fail for their clients, at this PoP or at another; the most widespread failure first',
);
export type FailingSite = v.InferOutput<typeof failingSites>[number];

/** The problems of one PoP. */
export interface Reported {
  readonly name: string;
  readonly problems: readonly Problem[];
}

/** Merges the failures that PoPs report. */
export function failingSitesOf(pops: readonly Reported[], now: number): FailingSite[] {
  const rows = new Map<string, FailingSite>();
  for (const { name, problems } of pops) {
    for (const { code, subject: site, what, remedy, since = now } of problems) {
      if (code !== 'SITE_FAILING') continue;
      const row = rows.get(what) ?? { site, what, remedy: asSentence(remedy ?? ''), since, pops: [] };
      rows.set(what, { ...row, since: Math.min(since, row.since), pops: [...row.pops, name].sort() });
    }
  }
  return [...rows.values()].sort(
    (a, b) => Number(a.site === '') - Number(b.site === '') || b.pops.length - a.pops.length,
  );
}

/** Returns the two sentences with which `status`, `doctor` and the dashboard begin if a site fails. */
export function failureLines([first, ...others]: readonly FailingSite[], isCluster: boolean, now: number) {
  if (!first) return undefined;
  const ago = span(1000 * Math.max(1, Math.round((now - first.since) / 1000)));
  const where = isCluster ? `, and affects ${listed(first.pops)}` : '';
  const further = [...new Set(others.map(({ site }) => site))].filter((site) => site !== first.site);
  const more = further.includes('') ? 'More sites' : counted(further.length, 'more site');
  const rest = further.length > 0 ? ` ${more} ${more === '1 more site' ? 'fails' : 'fail'}.` : '';
  return { problem: asSentence(first.what), effect: `It began ${ago} ago${where}.${rest}` };
}
