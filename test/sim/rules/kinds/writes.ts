import type { Resource } from '../history.ts';
import { ok, status } from '../responses.ts';
import type { Kind, SiteBuilder } from '../traffic.ts';
import { browse, lifetime, times } from './parts.ts';

function addDocument({ draws, add }: SiteBuilder, target: string): Resource {
  const control = draws.pick([lifetime(draws), 'max-age=600']);
  return add(
    target,
    ({ method }, { version }) =>
      method === 'GET' ? ok(control, `${target}, version ${version}`) : status(200, '', 'done'),
    { isWritable: true },
  );
}

/** Content that changes before its lifetime ends. */
export const WRITES: Readonly<Record<string, Kind>> = {
  /** Documents that are read and written through all PoPs, as with WebDAV. */
  documents: {
    visits: 20,
    open(site) {
      const { draws } = site;
      const documents = times(3, (at) => addDocument(site, `/dav/${at}.txt`));
      return async (visitor) => {
        const [source, destination] = [draws.pick(documents), draws.pick(documents)];
        const method = draws.pick(['PUT', 'PUT', 'PATCH', 'POST', 'DELETE', 'MOVE', 'COPY']);
        const headers = { destination: `http://${destination.host}${destination.target}` };
        if (draws.chance(0.6)) await browse(visitor, [source]);
        if (draws.chance(0.5))
          await visitor.send(source, { method, ...(['MOVE', 'COPY'].includes(method) && { headers }) });
        await browse(visitor, [source, destination]);
      };
    },
  },

  /** Files that clients read and the operator purges, each in a spelling of their own. */
  purged: {
    visits: 16,
    open(site) {
      const { draws } = site;
      const files = [
        ['/wiki/a[b/x', '/wiki/a%5Bb/x', '/wiki/a%5bb/x'],
        ['/@s/n', '/@s%2fn', '/@s%2Fn', '/%40s%2Fn'],
      ].map((spellings) => ({ spellings, resource: addDocument(site, spellings[0] ?? '') }));
      return async (visitor) => {
        const { spellings, resource } = draws.pick(files);
        await visitor.send(resource, { target: draws.pick(spellings) });
        if (draws.chance(0.3))
          await visitor.publish(resource, draws.pick(spellings).slice(0, -1), draws.chance(0.5));
        await visitor.send(resource, { target: draws.pick(spellings) });
      };
    },
  },
};
