import { PresageError } from '../../protocol/core/errors.ts';
import type { RpcCaller } from '../admin/rpc/client.ts';
import { endpointOf, parseAnswer, send } from '../admin/rpc/transport.ts';
import { isLoopback } from '../config/units.ts';

const TIMEOUT_MS = 30_000;

/** Returns the methods of preloads over the HTTP API at `api`; see `node/admin/purge-api/preloads.ts`. Throws `CONFIG_INVALID`. */
export function tokenClient(api: string, token: string | undefined): RpcCaller {
  if (!token)
    throw new PresageError('CONFIG_INVALID', '--api needs a token in PRESAGE_TOKEN', {
      remedy: 'An operator creates one with `presage token create NAME --preload`.',
    });
  const url = api.includes('://') ? api : `https://${api}`;
  const endpoint = endpointOf({ url, token });
  const { protocol, hostname } = endpoint.options;
  if (protocol === 'http:' && !isLoopback({ host: hostname ?? '', port: 0 }))
    throw new PresageError('CONFIG_INVALID', `--api ${api}: a token needs https://`);
  return {
    async call(name, params, { timeoutMs = TIMEOUT_MS, signal } = {}) {
      const { id = '', cursor = 0 } = params as { id?: string; cursor?: number };
      const one = `/preloads/${encodeURIComponent(id)}`;
      const route = {
        'release.start': { method: 'POST', path: '/preloads', body: JSON.stringify(params) },
        'release.list': { path: '/preloads' },
        'release.show': { path: one },
        'release.files': { path: `${one}/files?cursor=${cursor}` },
        'release.cancel': { method: 'DELETE', path: one },
      }[name as string];
      if (!route)
        throw new PresageError('INPUT_MALFORMED', 'the list is too long for a token', {
          remedy: 'Publish it on the site, and pass its URL.',
        });
      const headers = { 'content-type': 'application/json' };
      const result = parseAnswer(await send(endpoint, { ...route, headers, timeoutMs, signal }));
      if ('id' in result || 'releases' in result || 'next' in result) return result as never;
      throw new PresageError('RPC_UNREACHABLE', `${api} is not the API of Presage`, {
        remedy: 'Name the address in `purge.listen` of a PoP.',
      });
    },
  };
}
