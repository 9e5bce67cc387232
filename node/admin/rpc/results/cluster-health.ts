import * as v from 'valibot';
import { span } from '../../../platform/terminal.ts';
import { listed } from '../../../platform/wording.ts';
import { choice, instant, list, text } from './fields.ts';

const severity = choice(
  ['failing', 'lost', 'warning', 'planned'],
  'failing: the clients of a site get errors; lost: a PoP does not respond; warning: needs attention; planned: an operator caused it',
);

export const clusterProblem = v.object({
  severity,
  site: v.optional(text('The site that fails')),
  pops: list(v.string(), 'Names of the PoPs that have it'),
  what: text('The problem'),
  since: instant('When it began'),
  effect: text('Its effect on clients'),
  remedy: text('Advice for the operator'),
});

export const clusterHealth = v.object({
  problems: list(
    clusterProblem,
    'The problems of all PoPs as in `overview`, without those in `lacks` and `failingSites`',
  ),
  returns: list(
    v.object({ name: text('Name of the PoP'), at: instant('When it came back') }),
    'PoPs that have come back from an outage or a restart in the last ten minutes',
  ),
});
export type ClusterHealth = v.InferOutput<typeof clusterHealth>;

export function clusterHealthLines({ problems, returns }: ClusterHealth, now: number): string[] {
  const lines = problems.map(({ severity, what, remedy }) => `${severity}: ${what}. ${remedy}`);
  if (returns.length === 0) return lines;
  const ago = span(Math.max(0, now - Math.min(...returns.map(({ at }) => at))));
  return [...lines, `note: ${listed(returns.map(({ name }) => name))} came back in the last ${ago}`];
}
