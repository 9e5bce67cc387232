import type { Settings } from '../cluster/charter/rule-settings.ts';

/** The folder of a site in which each of its `fileHosts` has one of its own. */
const FILES = '/_files/';

/** Returns the file hosts of a URL. There are none under `authorize`, because the origin cannot judge requests for their files. */
export const fileHostsOf = ({ fileHosts, authorize }: Settings): readonly string[] | undefined =>
  fileHosts?.length && !authorize ? fileHosts : undefined;

/** Returns the path under which a site has the files of a host. It has no colon, which pip would encode, and uv would not. */
export const folderOf = (server: string): string =>
  FILES + server.replace(/^\w+:\/\//, '').replace(/[^\w.-]/g, '_');

/** Returns the file host of a target, and the target there, unless it belongs to the origin. */
export function hostedFileAt(
  settings: Settings,
  target: string,
): { server: string; target: string } | undefined {
  if (!target.startsWith(FILES)) return undefined;
  const server = fileHostsOf(settings)?.find((one) => target.startsWith(`${folderOf(one)}/`));
  return server === undefined ? undefined : { server, target: target.slice(folderOf(server).length) };
}

/**
 * Returns the path that stands for a URL at one of `servers`, if it is there. The rest of the URL keeps its spelling.
 *
 * @example
 * ownPathOf(['https://files.test'], 'https://FILES.test:443/a.whl#sha256=ab'); // /_files/files.test/a.whl#sha256=ab
 */
export function ownPathOf(servers: readonly string[], reference: string): string | undefined {
  const [start, scheme, authority] = /^(https?:)?\/\/([\w.:[\]-]+)(?=\/|$)/i.exec(reference) ?? [];
  if (start === undefined) return undefined;
  const server = servers.find((one) => {
    const { protocol, host } = new URL(one);
    const url = URL.parse(`${scheme ?? protocol}//${authority}`);
    // A link may gain TLS on its way, but must not lose it.
    return url?.host === host && (url.protocol === protocol || protocol === 'https:');
  });
  return server && folderOf(server) + reference.slice(start.length);
}
