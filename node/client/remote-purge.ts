import { isIP } from 'node:net';
import { PresageError } from '../../protocol/core/errors.ts';
import { endpointOf, parseAnswer, send } from '../admin/rpc/transport.ts';

const TIMEOUT_MS = 30_000;

export interface PurgeEndpoint {
  /** Any PoP: the address of a site, such as `https://www.example.net`, or that of `purge.listen`. */
  readonly url: string;
  /** From `presage token create`. It decides the site. */
  readonly token: string;
  /** Certificates to trust in place of the usual ones, PEM. */
  readonly ca?: string;
}

/** `url` and `prefix` begin with their scheme. */
export type RemotePurge = (
  | { readonly url: string }
  | { readonly prefix: string }
  | { readonly tags: readonly string[] }
  | { readonly all: true }
) & {
  /** Marks the content as stale instead of deleting it. */
  readonly soft?: boolean;
};

export interface RemotePurgeResult {
  /** The canonical keys, prefixes or surrogate keys. */
  readonly purged: readonly string[];
  /** Names of the PoPs that have not acknowledged within three seconds. They apply it once they are connected. */
  readonly missing: readonly string[];
}

/** Purges at all PoPs from another machine, and waits for them. Throws a `PresageError`. */
export async function purgeRemotely(
  { url, token, ca }: PurgeEndpoint,
  purge: RemotePurge,
  { signal }: { readonly signal?: AbortSignal } = {},
): Promise<RemotePurgeResult> {
  const { path = '/', ...selecting } = requestOf(purge);
  const endpoint = endpointOf({ url, token });
  const hostname = endpoint.options.hostname ?? '';
  // Otherwise Node would expect a certificate for the host of the content.
  const tls = { servername: isIP(hostname) ? '' : hostname, ...(ca && { ca }) };
  const headers = { ...selecting, ...(purge.soft && { 'fastly-soft-purge': '1' }) };
  const text = await send(
    { ...endpoint, options: { ...endpoint.options, ...tls } },
    { method: 'PURGE', path, headers, timeoutMs: TIMEOUT_MS, signal },
  );
  const { purged, missing } = parseAnswer<RemotePurgeResult>(text);
  if (purged && missing) return { purged, missing };
  throw new PresageError('RPC_UNREACHABLE', `${endpoint.name} does not respond like a PoP`);
}

/** Returns the path and the headers of a purge in the form for Varnish. */
function requestOf({ soft: _, ...selection }: RemotePurge): Record<string, string> {
  const given = Object.entries(selection).filter(([, value]) => value);
  if (given.length !== 1)
    throw new PresageError('RPC_PARAMS', 'expected exactly one of url, prefix, tags and all');
  const purge = Object.fromEntries(given) as RemotePurge;
  if ('tags' in purge) {
    if (purge.tags.length === 0 || purge.tags.some((tag) => !/^\S+$/.test(tag)))
      throw new PresageError('RPC_PARAMS', 'tags: expected at least one surrogate key, each without blanks');
    return { 'surrogate-key': Buffer.from(purge.tags.join(' ')).toString('latin1') };
  }
  if ('all' in purge && purge.all === true) return { 'x-purge-regex': '.*' };
  const target = URL.parse('url' in purge ? purge.url : 'prefix' in purge ? purge.prefix : '');
  if (!target || !/^https?:$/.test(target.protocol))
    throw new PresageError(
      'RPC_PARAMS',
      'expected tags, all, or a url or prefix that begins with http:// or https://',
    );
  const path = target.pathname + target.search;
  const { origin, host } = target;
  if ('url' in purge) return { path: origin + path, host, 'x-purge-method': 'exact' };
  return { path: `${origin}/`, host, 'x-purge-regex': `^${path.replace(/[^\w/]/g, '\\$&')}.*` };
}
