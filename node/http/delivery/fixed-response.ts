import { STATUS_CODES } from 'node:http';
import { type Action, locationOf, queryOf } from '../../../protocol/sites/actions.ts';
import type { Resolved } from '../admission/request.ts';
import { ownReply, type Reply } from '../cache/reply.ts';

/** Returns the reply of a rule with `respond`. */
export function fixedReply(
  { path, verbatim }: Resolved,
  action: Extract<Action, { kind: 'respond' }>,
): Reply {
  const { rule, status } = action;
  const location = locationOf(rule, path, queryOf(verbatim));
  const fields: [string, string][] = location === undefined ? [] : [['location', location]];
  // Caches would otherwise repeat a 301 or 404 for requests that the conditions do not hold for.
  if (rule.tests.length > 0) fields.push(['cache-control', 'no-store']);
  if (status < 400) return ownReply({ status, fields }, { kind: 'none', action });
  fields.push(['content-type', 'text/plain; charset=utf-8']);
  const text = `${status} ${STATUS_CODES[status] ?? 'Error'}\n`;
  return ownReply({ status, fields, text }, { kind: 'none', action });
}
