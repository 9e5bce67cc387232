import { OWN_HOST } from '../../../protocol/cluster/charter/origin-settings.ts';
import { hostedFileAt, hostedPathOf } from '../../../protocol/sites/file-hosts.ts';
import type { Routed, Send } from './attempt.ts';
import { readOnly } from './credentials.ts';
import { withOwnLinks } from './indexes.ts';
import type { OriginResponse } from './origin.ts';
import { anonymous, OF_HOST, targetOf } from './redirects.ts';

// The index of a package repository may keep its files at another host, where clients would fetch them past the cache.
// `fileHosts` gives such a host a path on the site. This happens on the way to the origin, so the store, peers, audits
// and watches see an origin that serves its own files.
//
// pypi.org links to https://files.pythonhosted.org/packages/a.whl. `indexes.ts` turns that into
// /_files/files.pythonhosted.org/packages/a.whl, and this file sends a request for that path to its host.
//
// - Only the listed hosts are reached, only with GET and HEAD, and with no more headers than the target of a redirect gets.
// - A file host has its own health and connections, so its failure is none of the origin.

export const withFileHosts =
  (send: Send<Routed>): Send<Routed> =>
  (request) => {
    const { settings, path } = request;
    if (!settings.fileHosts && !settings.folder) return send(request);
    const file = hostedFileAt(settings, path);
    return file ? fetchFile(send, request, file) : withOwnLinks(send, request);
  };

async function fetchFile(
  send: Send<Routed>,
  request: Routed,
  { server, target }: { readonly server: string; readonly target: string },
): Promise<OriginResponse> {
  const { follow, originTimeout, originTls: { ca } = {} } = request.settings;
  const response = await send({
    ...readOnly(request),
    origins: [server],
    named: 'listed',
    host: new URL(server).host,
    path: target,
    headers: anonymous(request),
    signIn: undefined,
    // The links of its hints would be resolved against this site.
    interim: undefined,
    settings: {
      originHost: OWN_HOST,
      ...(follow && { follow }),
      ...(originTimeout && { originTimeout }),
      ...(ca && { originTls: { ca } }),
    },
  });
  // Resolve a redirect here, because the client would resolve it against this site.
  const next = targetOf(response, server + target)?.href;
  const location = next && (hostedPathOf(request.settings, next) ?? next);
  const headers = response.headers
    .filter(([name]) => !OF_HOST.has(name))
    .map(([name, value]) => [name, (name === 'location' && location) || value] as const);
  return { ...response, headers };
}
