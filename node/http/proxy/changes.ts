import type { Change } from '../../../protocol/purge/invalidation/writes.ts';
import { withoutQuery } from '../../../protocol/sites/effective-rules.ts';
import { namesStaticFile } from '../../../protocol/sites/file-types.ts';
import { escapeBytes } from '../../../protocol/sites/key.ts';
import { readingsOf } from '../../../protocol/sites/readings.ts';
import { usualSpellings } from '../../../protocol/sites/spellings.ts';
import type { Resolved, ResolvedRequest } from '../admission/request.ts';
import type { Resolver } from '../admission/resolver.ts';
import { SAFE_METHODS } from '../messages/messages.ts';
import { firstOf } from '../semantics/fields.ts';
import { namedHashOf } from '../semantics/named-content.ts';
import type { ResponseHead } from '../semantics/variants.ts';

/** Methods that replace or delete their target, or the destination of a copy. */
const REPLACING = new Set(['PUT', 'PATCH', 'DELETE', 'MOVE', 'COPY']);
/** Methods that apply to all members of a collection (RFC 4918 §9.6.1, §9.8.3, §9.9.2). */
const RECURSIVE = new Set(['DELETE', 'MOVE', 'COPY']);
const MULTI_STATUS = 207;

type Effect = Omit<Change, 'site' | 'key' | 'key16' | 'views' | 'namesHash'>;

/** Returns the resource that a reference names, if it is on the same host as `base`. */
function resourceAt(resolver: Resolver, reference: string | undefined, base: Resolved): Resolved | undefined {
  if (reference === undefined) return undefined;
  try {
    const url = new URL(reference, `http://${base.host}${base.path}`);
    const related = resolver.resolve(url.host, url.pathname + url.search);
    return related.host === base.host ? related : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns what a successful unsafe request has changed: its target, and the URLs on the same host in `Destination`,
 * `Location` and `Content-Location` (RFC 9111 §4.4), each in its usual spellings.
 */
export function changesOf(resolver: Resolver, requested: ResolvedRequest, response: ResponseHead): Change[] {
  const { request, resolved } = requested;
  const { method } = request;
  const { status, headers } = response;
  if (SAFE_METHODS.has(method) || status >= 400) return [];
  const isSvelteKit =
    request.lines('x-sveltekit-action').length > 0 || firstOf(headers, 'x-sveltekit-page') !== undefined;
  const hasSession = request.mayBeMember || firstOf(headers, 'set-cookie') !== undefined;
  const changes = new Map<string, Change>();
  const onHost = (path: string) => resourceAt(resolver, `http://${resolved.host}${path}`, resolved);
  const add = (resource: Resolved | undefined, effect: Effect) => {
    for (const path of resource ? usualSpellings(resource.path) : []) {
      const spelled = path === resource?.path ? resource : onHost(path);
      if (!spelled || changes.has(spelled.key16)) continue;
      const { site, key, key16, hasQuery } = spelled;
      const queries = hasQuery && !site.normalise.sortParameters ? `${key}&` : `${withoutQuery(key)}?`;
      const data =
        isSvelteKit && effect.isPosted ? [`${withoutQuery(key).replace(/\/$/, '')}/__data.json?`] : [];
      const views = [queries, ...data];
      const namesHash = namedHashOf(key) !== undefined;
      const isOfSession = hasSession && !namesHash && !namesStaticFile(key);
      changes.set(key16, { site: site.id, key, key16, views, namesHash, isOfSession, ...effect });
    }
  };
  const isDone = status < 300;
  const named = { isReplaced: false, isCreated: status === 201, isPosted: false, isFolder: false };
  const written = (resource: Resolved | undefined) => {
    if (!resource) return;
    const effect = {
      ...named,
      isReplaced: isDone && REPLACING.has(method),
      isPosted: method === 'POST',
      isFolder: isDone && RECURSIVE.has(method) && isFolder(resource, requested, status),
    };
    add(resource, effect);
    const path = withoutQuery(resource.path);
    for (const reading of readingsOf(path))
      if (reading !== path) add(onHost(reading + resource.path.slice(path.length)), effect);
    // Also purge the URL without an upload's query (a signature or options).
    // That of a plain POST often names an action.
    if (resource.hasQuery && (method !== 'POST' || resource.signed))
      for (const reading of [path, ...readingsOf(path)]) add(onHost(reading), effect);
  };
  if (method !== 'COPY') written(resolved);
  const page = method === 'POST' ? pageOf(resolved.path) : resolved.path;
  if (page !== resolved.path) written(onHost(page));
  if (method === 'COPY' || method === 'MOVE')
    written(resourceAt(resolver, escapeBytes(request.lines('destination')[0] ?? ''), resolved));
  for (const name of ['location', 'content-location'])
    add(resourceAt(resolver, firstOf(headers, name), resolved), {
      ...named,
      isOnlyNamed: name === 'location' && !named.isCreated,
    });
  return [...changes.values()];
}

/** Returns the page whose form posts to a target. SvelteKit adds a parameter such as `/save`, and React Router `.data`. */
function pageOf(target: string): string {
  const path = withoutQuery(target);
  const parameters = target.slice(path.length + 1).split('&');
  const query = parameters.filter((parameter) => !/^(?:\/|%2f)/i.test(parameter)).join('&');
  return path.replace(/(?:(?<=\/)_root)?\.data$/, '') + (query && `?${query}`);
}

/** Clients of WebDAV may omit the last slash of a collection. */
function isFolder({ path }: Resolved, { request }: ResolvedRequest, status: number): Change['isFolder'] {
  const name = withoutQuery(path).split('/').at(-1) ?? '';
  if (name === '' || status === MULTI_STATUS) return true;
  const isWebDav = request.method !== 'DELETE' || request.lines('depth').length > 0;
  return (isWebDav && !name.includes('.')) || 'unknown';
}
