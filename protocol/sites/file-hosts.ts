import type { Settings } from '../cluster/charter/rule-settings.ts';
import { withFolder } from './folders.ts';

/** The path below which a site or folder has the files of its `fileHosts`. */
const FILES = '/_files/';

/** Returns the file hosts of a URL. There are none under `authorize`, because the origin cannot judge requests for their files. */
export const fileHostsOf = ({ fileHosts, authorize }: Settings): readonly string[] | undefined =>
  fileHosts?.length && !authorize ? fileHosts : undefined;

/** Returns the path under which a site has the files of a host. It has no colon, which pip would encode, and uv would not. */
export const filesPathOf = (server: string): string =>
  FILES + server.replace(/^\w+:\/\//, '').replace(/[^\w.-]/g, '_');

/** Returns the file host of a target without its folder, and the target there, unless it belongs to the origin. */
export function hostedFileAt(
  settings: Settings,
  target: string,
): { server: string; target: string } | undefined {
  if (!target.startsWith(FILES)) return undefined;
  const server = fileHostsOf(settings)?.find((one) => target.startsWith(`${filesPathOf(one)}/`));
  return server === undefined ? undefined : { server, target: target.slice(filesPathOf(server).length) };
}

/** An index whose links change: the page of a Python project, the `config.json` of cargo, or an npm package. */
export type LinkedIndex = 'project' | 'config' | 'package';

/**
 * Tells whether the response for a path at the origin may have links to a file host, or links that must get a folder. A
 * Python index may have any base (PEP 503), so each page counts.
 */
export function linkedIndexAt(settings: Settings, path: string): LinkedIndex | undefined {
  const [hasHosts, preset] = [fileHostsOf(settings) !== undefined, settings.folder?.preset];
  if (preset === 'npm') return path.includes('/-/') ? undefined : 'package';
  if (path.endsWith('/') || path.endsWith('.html'))
    return hasHosts || preset === 'pypi' ? 'project' : undefined;
  // cargo accepts no relative URL, so a file host needs the public one.
  const hasLinks = (hasHosts && settings.publicUrl !== undefined) || preset === 'cargo';
  return hasLinks && path.endsWith('/config.json') ? 'config' : undefined;
}

type LinkSettings = Pick<Settings, 'fileHosts' | 'publicUrl'>;

/**
 * Returns the part of `fileHosts` and `publicUrl` that shapes the response for a path at the origin. A further file host
 * changes the links of an index, but no package. Releases up to 0.7.0 have counted both settings for every response, so
 * `former` lists those under which they have stored the same one: the present ones, and those before a second host.
 */
export function linkSettingsOf(
  settings: Settings,
  path: string,
): { own: LinkSettings; former: LinkSettings[] } {
  const { fileHosts = [], publicUrl } = settings;
  const withUrl = (hosts: readonly string[]) => ({ fileHosts: hosts, ...(publicUrl && { publicUrl }) });
  const server = hostedFileAt(settings, path)?.server;
  if (server) return { own: { fileHosts: [server] }, former: [fileHosts, [server]].map(withUrl) };
  const index = linkedIndexAt(settings, path);
  if (!index) return { own: {}, former: [fileHosts, ...fileHosts.map((one) => [one])].map(withUrl) };
  return { own: index === 'project' ? { fileHosts } : withUrl(fileHosts), former: [withUrl(fileHosts)] };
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
  return server && filesPathOf(server) + reference.slice(start.length);
}

/** Like `ownPathOf`, for the file hosts and in the folder that these settings have. */
export function hostedPathOf(settings: Settings, reference: string): string | undefined {
  const path = ownPathOf(fileHostsOf(settings) ?? [], reference);
  return path && withFolder(settings.folder, path);
}
