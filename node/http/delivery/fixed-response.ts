import { STATUS_CODES } from 'node:http';
import { type Action, locationOf, queryOf } from '../../../protocol/sites/actions.ts';
import { bytes, counted, span } from '../../platform/terminal.ts';
import type { Resolved } from '../admission/request.ts';
import type { Exceeded } from '../admission/rule-limits.ts';
import { ownReply, type Reply } from '../cache/reply.ts';
import type { Fields } from '../semantics/fields.ts';

/** Longest wait for a `rate` that needs no explanation, ms. */
const MOMENT_MS = 60_000;
const SHARERS = { client: 'your address', network: 'your network', rule: 'all clients together' };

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

/** Returns the reply to a request that exceeds a limit of a rule. `now` is Unix ms. */
export function replyAboveLimit(exceeded: Exceeded, now: number): Reply {
  const fields: Fields = [
    ['retry-after', String(Math.max(1, Math.ceil(exceeded.waitMs / 1000)))],
    ['cache-control', 'no-store'],
  ];
  return errorReply(
    { kind: 'respond', rule: exceeded.rule, status: 429 },
    fields,
    adviceAbove(exceeded, now),
  );
}

/** Names a limit and its end, unless the client need only wait a moment. */
function adviceAbove({ limit, waitMs }: Exceeded, now: number): string | undefined {
  if ('responses' in limit || ('requests' in limit && waitMs <= MOMENT_MS)) return undefined;
  const amount = 'bytes' in limit ? bytes(limit.bytes) : counted(limit.requests, 'request');
  const end = new Date(1000 * Math.ceil((now + waitMs) / 1000)).toUTCString();
  return `The limit of ${amount} in ${span(limit.periodMs)} for ${SHARERS[limit.by]} is used up. Try again after ${end}.`;
}

function errorReply(action: Responding, own: Fields, advice?: string): Reply {
  const { status } = action;
  const fields: Fields = [...own, ['content-type', 'text/plain; charset=utf-8']];
  const text = `${status} ${STATUS_CODES[status] ?? 'Error'}\n${advice ? `${advice}\n` : ''}`;
  return { ...ownReply({ status, fields, text }, { kind: 'none', action }), advice };
}
