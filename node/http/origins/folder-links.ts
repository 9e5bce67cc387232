import { hostedPathOf } from '../../../protocol/sites/file-hosts.ts';
import { withFolder } from '../../../protocol/sites/folders.ts';
import type { Relink } from '../formats/index-links.ts';
import { type Attempt, attemptAt, type Routed } from './attempt.ts';
import { FROM_ROOT, isInternal, isOfSite, targetAbove } from './locations.ts';

// The origin of a folder believes that it has the whole host. Its link /packages/a.whl must become /pypi/packages/a.whl,
// and so must one that it has built from its own name or from the client's Host. A link that leaves the origin's base path
// has no place in the folder, and would lead into another. It gets the origin's name, which may be a file host.

interface FolderLinks {
  /** Changes nothing outside a folder. */
  readonly inFolder: Relink;
  /** Adapts `relink` to a client that accepts only whole URLs. Their host is never built from a client's Host. */
  whole(relink: Relink): Relink;
}

/** Returns how the links change in the response to a request. That does not depend on which of its origins responds. */
export function folderLinks(request: Routed): FolderLinks {
  const { settings, origins } = request;
  const attempts = origins.map((origin) => attemptAt(origin, request));
  const [first] = attempts as [Attempt];
  const serverOf = (authority = '') => (authority ? URL.parse(authority, first.server.url) : null);

  const inFolder: Relink = (link) => {
    if (!settings.folder) return undefined;
    const [, authority, stated] = FROM_ROOT.exec(link) ?? [];
    const server = serverOf(authority);
    if (authority && !(server && (isOfSite(server, first) || isInternal(server, first)))) return undefined;
    const target = stated === undefined ? targetAbove(link, first) : stated.replace(/^(?!\/)/, '/');
    if (target === undefined) return undefined;
    const base = attempts.find(({ basePath }) => `${target}/`.startsWith(`${basePath}/`))?.basePath;
    if (base !== undefined) return withFolder(settings.folder, target.slice(base.length));
    return authority
      ? undefined
      : (hostedPathOf(settings, first.server.url + target) ?? first.server.url + target);
  };

  return {
    inFolder,
    whole: (relink) => (link) => {
      const changed = relink(link);
      if (changed?.[0] !== '/') return changed;
      const [, authority] = FROM_ROOT.exec(link) ?? [];
      const server = serverOf(authority);
      const start = settings.publicUrl ?? (server && isOfSite(server, first) ? authority : undefined);
      return start && start + changed;
    },
  };
}
