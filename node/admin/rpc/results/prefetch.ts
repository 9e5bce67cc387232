import * as v from 'valibot';
import type { Site } from '../../../../protocol/cluster/charter/charter.ts';
import { hasPreset } from '../../../../protocol/sites/folders.ts';

const NAMED_MAX = 3;

/** The sites in `status` that prefetch nothing from their origin, although their operator may expect it. */
export const prefetchUnset = v.pipe(
  v.array(v.string()),
  v.description(
    'Sites with neither `prefetch` nor a preset. `prefetch = true` counts as unset if an earlier version has signed it.',
  ),
);

export const prefetchUnsetOf = (sites: readonly Site[]): string[] =>
  sites.filter((site) => site.prefetch === undefined && !hasPreset(site)).map(({ id }) => id);

export function prefetchRows(sites: readonly string[]): [name: string, value: string][] {
  if (sites.length === 0) return [];
  const more = sites.length > NAMED_MAX ? ` and ${sites.length - NAMED_MAX} more` : '';
  const names = sites.slice(0, NAMED_MAX).join(', ') + more;
  return [
    [
      'prefetch',
      `unset for ${names}, so only from peers; for the origin too, sign \`prefetch = true\` with this version`,
    ],
  ];
}
