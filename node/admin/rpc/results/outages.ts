import * as v from 'valibot';
import { counted, instant as formatInstant, percent, span } from '../../../platform/terminal.ts';
import { count, instant, list, text } from './fields.ts';

export const outages = list(
  v.object({
    site: text('Site'),
    since: instant('Since when all requests of this PoP to its origins have failed'),
    reason: text('The last failure: an error code, or a status such as "status 503"'),
    requests: count('Client requests for the site since then'),
    answered: count('Those that got no server error'),
    stale: count('Those that got an expired response'),
  }),
  'Sites whose origins fail, the longest outage first',
);

/** Maximum number of outages that `status` prints. */
const PRINTED_MAX = 10;

export function outageRows(found: v.InferOutput<typeof outages>, now: number): [string, string][] {
  const lines = found.slice(0, PRINTED_MAX).map(({ site, since, reason, requests, answered, stale }) => {
    const failing = `${site} has failed since ${formatInstant(since)} (${span(now - since)}, ${reason})`;
    if (requests === 0) return failing;
    return `${failing}; ${percent(answered / requests)} of ${counted(requests, 'request')} answered, ${stale} with expired responses`;
  });
  if (found.length > PRINTED_MAX) lines.push(`and ${found.length - PRINTED_MAX} more; see --json`);
  return lines.map((line) => ['origin', line]);
}
