import { STATUS_CODES } from 'node:http';
import { type Action, locationOf, queryOf } from '../../../protocol/sites/actions.ts';
import type { Resolved } from '../admission/request.ts';
import type { Exceeded } from '../admission/rule-limits.ts';
import { ownReply, type Reply } from '../cache/reply.ts';
import type { Fields } from '../semantics/fields.ts';

type Responding = Extract<Action, { kind: 'respond' }>;

/** Returns the reply of a rule with `respond`. */
export function fixedReply({ path, verbatim }: Resolved, action: Responding): Reply {
  const { rule, status } = action;
  const location = locationOf(rule, path, queryOf(verbatim));
  const fields: [string, string][] = location === undefined ? [] : [['location', location]];
  // Forbid storing, or caches would repeat a 301 or 404 for requests that do not meet the rule's conditions.
  if (rule.tests.length > 0) fields.push(['cache-control', 'no-store']);
  const { body: text } = rule.settings;
  if (text !== undefined)
    return ownReply(
      { status, fields: [...fields, ['content-type', typeOf(text)]], text },
      { kind: 'none', action },
    );
  if (status < 400) return ownReply({ status, fields }, { kind: 'none', action });
  return errorReply(action, fields);
}

function typeOf(body: string): string {
  if (/^\s*(?:\{\s*["}]|\[\s*["{\]])/.test(body)) return 'application/json';
  if (body.startsWith('<?xml')) return 'application/xml';
  return `text/${/^\s*</.test(body) ? 'html' : 'plain'}; charset=utf-8`;
}

/** Returns the reply to a request that exceeds a limit of a rule. */
export function replyAboveLimit({ rule, waitMs }: Exceeded): Reply {
  return errorReply({ kind: 'respond', rule, status: 429 }, [
    ['retry-after', String(Math.max(1, Math.ceil(waitMs / 1000)))],
    ['cache-control', 'no-store'],
  ]);
}

function errorReply(action: Responding, own: Fields): Reply {
  const { status } = action;
  const fields: Fields = [...own, ['content-type', 'text/plain; charset=utf-8']];
  const text = `${status} ${STATUS_CODES[status] ?? 'Error'}\n`;
  return ownReply({ status, fields, text }, { kind: 'none', action });
}
