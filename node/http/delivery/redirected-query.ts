import { REDIRECTS } from '../../../protocol/cluster/charter/rule-settings.ts';
import { pairOf } from '../../../protocol/sites/conditions.ts';
import type { EdgeRequest, Resolved } from '../admission/request.ts';
import type { Reply } from '../cache/reply.ts';
import { firstOf } from '../semantics/fields.ts';

/** Whether a response with this status may need `withRemovedParameters`. */
export const lacksParameters = (status: number, request: EdgeRequest): boolean =>
  REDIRECTS.includes(status) && request.removedParameters.length > 0;

/**
 * Gives a redirect within the site the parameters that were removed from its request. The origin would have kept them,
 * and scripts on the target page read them.
 */
export function withRemovedParameters(reply: Reply, request: EdgeRequest, resolved: Resolved): Reply {
  const { status, fields, source, personal = [] } = reply;
  const isUnchanged = source.kind === 'none' || source.why === 'bypass';
  if (isUnchanged || !lacksParameters(status, request)) return reply;
  const location = firstOf(fields, 'location');
  if (location === undefined || !isWithinSite(location, resolved)) return reply;
  const [, path = '', query = '', fragment = ''] = /^([^?#]*)\??([^#]*)(.*)$/s.exec(location) ?? [];
  const present = query.split('&').filter((parameter) => parameter !== '');
  const names = new Set(present.map((parameter) => pairOf(parameter)[0]));
  const missing = request.removedParameters.filter((parameter) => !names.has(pairOf(parameter)[0]));
  if (missing.length === 0) return reply;
  return {
    ...reply,
    fields: fields.filter(([name]) => name !== 'location'),
    personal: [...personal, ['location', `${path}?${[...present, ...missing].join('&')}${fragment}`]],
  };
}

/** A site for all hosts cannot tell its own from foreign ones, except for `www`. */
function isWithinSite(location: string, { site, host, name }: Resolved): boolean {
  const target = URL.parse(location, `http://${host}/`);
  if (target?.protocol !== 'http:' && target?.protocol !== 'https:') return false;
  const { hostname } = target;
  return hostname.replace(/^www\./, '') === name.replace(/^www\./, '') || site.hosts.includes(hostname);
}
