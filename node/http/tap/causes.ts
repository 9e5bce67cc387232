import { CLIENT_LEFT } from '../../../protocol/admin/monitoring/response-counts.ts';
import { ERRORS } from '../../../protocol/core/errors.ts';
import { type Forwarded, isFromStore, type Source } from '../cache/source.ts';

const FORWARDED: Readonly<Record<Forwarded, string>> = {
  'uri-miss': 'first fetch',
  'vary-miss': 'another variant is stored',
  stale: 'expired',
  request: 'the client asked for a reload',
  partial: 'this range is not stored',
  method: 'its method is not cached',
  bypass: 'bypasses the cache',
};

/** The details of Cache-Status that do not explain themselves. */
const DETAILS: Readonly<Record<string, string>> = {
  freshness: 'no lifetime',
  private: 'Cache-Control: private',
  'no-store': 'Cache-Control: no-store',
  'set-cookie': 'the response sets a cookie',
  cookie: 'the request has cookies',
  unchanged: 'not known to be shareable yet',
  authorization: 'the request has Authorization',
  size: 'too large to store',
};

export const isImpaired = ({ kind, why, brokenBy }: Source): boolean =>
  brokenBy !== undefined || (kind === 'stale' && why !== undefined);

/** Says in a few words where an error comes from, or why a request was no hit. Null for a hit. */
export function causeOf(
  status: number,
  { kind, why, detail, error, action, originStatus, brokenBy }: Source,
): string | null {
  if (status === CLIENT_LEFT) return 'the client left';
  if (brokenBy) return `its body broke off (${brokenBy})`;
  if (error) return `${error}: ${ERRORS[error][0]}`;
  if (kind === 'none') return `from ${action ? `the rule ${action.rule.name}` : (detail ?? 'this PoP')}`;
  if (detail === 'authorize') return 'from the service of `authorize`';
  if (status >= 400) return isFromStore(kind) ? 'from the origin, and stored' : 'from the origin';
  if (action) return `the rule ${action.rule.name} bypasses the cache`;
  if (kind === 'stale' && why) return `served stale: the origin fails (${originStatus ?? detail})`;
  if (kind === 'pass' && detail !== undefined) return DETAILS[detail] ?? `not stored (${detail})`;
  return why ? FORWARDED[why] : null;
}
