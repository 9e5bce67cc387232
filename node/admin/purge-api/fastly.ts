import * as v from 'valibot';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { SiteId } from '../../../protocol/core/ids.ts';
import { isSoft, type PurgeOrder, type RemoteRequest, tagSelectors, textOf } from './request.ts';

const SERVICE = /^\/service\/([^/?]+)\/(?:(purge_all)|purge(?:\/([^?]*))?)(?:\?|$)/;
const URL_PATH = '/purge/';
const bulkBody = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ surrogate_keys: v.optional(v.array(v.string()), []) }),
);

/**
 * Reads a call of Fastly's purge API, in which the id of the site is the service id. Returns undefined for other
 * requests. `text` is the body. Throws `RPC_PARAMS` or `PURGE_SCOPE`.
 */
export function readFastlyPurge(request: RemoteRequest, text: string, site: SiteId): PurgeOrder | undefined {
  const { method, target } = request;
  if (method !== 'POST') return undefined;
  const soft = isSoft(request);
  if (target.startsWith(URL_PATH)) {
    const url = target.slice(URL_PATH.length);
    // Some clients encode the whole URL as one segment.
    return { soft, selectors: [{ url: url.includes('/') ? url : decoded(url) }] };
  }
  const [, service, all, tag] = SERVICE.exec(target) ?? [];
  if (service === undefined) return undefined;
  if (service !== site) throw new PresageError('PURGE_SCOPE', `this token is for the service id ${site}`);
  if (all) return { soft, selectors: [{ all: true }] };
  if (tag) return { soft, selectors: [{ tag: decoded(tag) }] };
  const body = v.safeParse(bulkBody, text || '{}');
  if (!body.success) throw new PresageError('RPC_PARAMS', 'expected the body {"surrogate_keys": ["KEY", …]}');
  const tags = [...textOf(request, 'surrogate-key').split(/[ \t]/), ...body.output.surrogate_keys];
  return { soft, bulk: true, selectors: tagSelectors(tags) };
}

function decoded(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    throw new PresageError('RPC_PARAMS', 'the path has an invalid percent-encoding');
  }
}
