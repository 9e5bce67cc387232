import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import { withVariables } from '../../../protocol/cluster/charter/variables.ts';
import { allowedOrigin, corsFields } from '../../../protocol/sites/cors.ts';
import { hostName } from '../../../protocol/sites/key.ts';
import type { EdgeRequest, Resolved, ResolvedRequest } from '../admission/request.ts';
import type { Reply } from '../cache/reply.ts';
import type { Source } from '../cache/source.ts';
import { headerOf } from '../messages/messages.ts';
import { type Fields, firstOf } from '../semantics/fields.ts';

/** Headers that would make an error or overflow redirect of this PoP last in a cache, or unreadable. */
const NOT_FOR_ERRORS =
  /(?:cache|surrogate|edge)-control$|^(?:(?:x-accel-)?expires|pragma|etag|last-modified|content-(?:type|encoding|disposition))$/;
/** Headers that affect the whole host. Only a rule may set them in a folder, whose origin has just a part of it. */
const NOT_FROM_FOLDERS = {
  'alt-svc': false,
  'clear-site-data': false,
  'strict-transport-security': false,
} as const;

/** Returns the word that nginx has for a source. A response from a peer has not cost the origin anything. */
function cacheWordOf({ kind, why }: Source): string | undefined {
  if (kind === 'none') return undefined;
  if (why === 'bypass' || why === 'method') return 'BYPASS';
  if (kind === 'miss' || kind === 'pass') return why === 'stale' ? 'EXPIRED' : 'MISS';
  return kind === 'peer' ? 'HIT' : kind.toUpperCase();
}

function responseHeadersFor(
  { status, fields, source }: Reply,
  { settings, sources, forResponse }: Resolved['effectiveRules'],
): Settings['responseHeaders'] {
  if (!forResponse) return settings.responseHeaders;
  const type = source.stored ? source.stored.contentType : firstOf(fields, 'content-type');
  const { responseHeaders } = forResponse(status, type).settings;
  if (source.stored || (status !== 304 && !type?.startsWith('multipart/byteranges'))) return responseHeaders;
  // Skip headers of rules with `type`, which is unknown here. Drop them from a 304, so its client keeps the old ones.
  const changes = { ...responseHeaders };
  for (const { setting, entries = [], rule } of sources)
    for (const name of setting === 'responseHeaders' && rule.written.type ? entries : [])
      if (status === 304) changes[name] = false;
      else delete changes[name];
  return changes;
}

/** Returns the `responseHeaders` for a reply, with their variables filled in. `pop` is in quotes. */
export function changesFor(
  reply: Reply,
  { effectiveRules }: Resolved,
  request: EdgeRequest | undefined,
  pop: string,
): Settings['responseHeaders'] {
  const ruled = responseHeadersFor(reply, effectiveRules);
  const all = effectiveRules.settings.folder ? { ...NOT_FROM_FOLDERS, ...ruled } : ruled;
  const responseHeaders =
    all && (reply.source.error || reply.source.isOverflow)
      ? Object.fromEntries(Object.entries(all).filter(([name]) => !NOT_FOR_ERRORS.test(name)))
      : all;
  return (
    responseHeaders &&
    withVariables(responseHeaders, 'responseHeaders', (name) => {
      if (name === 'remote_addr') return request?.address;
      return name === 'hostname' ? pop.replaceAll('"', '') : cacheWordOf(reply.source);
    })
  );
}

/** Returns the origin of a page of this very host, if `overflow` has redirected the request of its script. */
function redirectedOrigin({ request, resolved }: ResolvedRequest): string | undefined {
  if (!resolved.effectiveRules.settings.overflow || hostName(request.host) === resolved.name)
    return undefined;
  const own = `${request.secure ? 'https' : 'http'}://${resolved.host}`;
  return headerOf(request.head, 'origin') === own ? own : undefined;
}

/** Gives a script what it could do before the redirect: ask with credentials, and read all headers. */
const sameOriginFields = (origin: string, fields: Fields): Fields => [
  ['vary', 'Origin'],
  ['access-control-allow-origin', origin],
  ['access-control-allow-credentials', 'true'],
  ['access-control-expose-headers', fields.map(([name]) => name).join(', ')],
];

/** Replaces what the origin says about CORS, if a rule has `cors` or the request was redirected. */
export function withCors(
  fields: Fields,
  resolved: Resolved | undefined,
  request: EdgeRequest | undefined,
): Fields {
  const cors = resolved?.effectiveRules.settings.cors;
  const origin = request?.method === 'GET' && resolved && redirectedOrigin({ request, resolved });
  const own = origin
    ? sameOriginFields(origin, fields)
    : cors && corsFields(cors, { method: request?.method ?? '', raw: request?.head.rawHeaders ?? [] });
  if (!own) return fields;
  return [...fields.filter(([name]) => !name.startsWith('access-control-')), ...own];
}

/** Whether the rules give a request another head than most requests for its response. */
export function hasOwnHead(requested: ResolvedRequest): boolean {
  const { method, head } = requested.request;
  const { showsAddress, settings } = requested.resolved.effectiveRules;
  const origin = settings.cors && allowedOrigin(settings.cors, { method, raw: head.rawHeaders });
  return (
    showsAddress || (origin !== undefined && origin !== '*') || redirectedOrigin(requested) !== undefined
  );
}
