// The URLs of a model hub with the interface of Hugging Face. A *revision* is a branch, a tag or a commit, and only a commit
// never changes. Paths are those at the origin, without a folder.

/** The preset that turns on `origins/hub.ts` and `misses/hub-branches.ts`. */
export const HUB_PRESET = 'huggingface';

const FILE = /^\/(?:(datasets|spaces)\/)?([^/?]+(?:\/[^/?]+)?)\/resolve\/([^/?]+)\/(.+)$/;
const LISTING = /^(.*)\/api\/(models|datasets|spaces)\/([^/?]+(?:\/[^/?]+)?)\/(revision|tree)\/([^/?]+)/;

export interface HubRevision {
  readonly type: string;
  readonly repository: string;
  /** Percent-encoded. */
  readonly revision: string;
}

export const isCommit = (revision: string): boolean => /^[0-9a-f]{40}$/.test(revision);

/** `rest` is the name of the file in its repository, with the query. */
export function hubFileAt(target: string): (HubRevision & { readonly rest: string }) | undefined {
  const [, type = 'models', repository = '', revision = '', rest] = FILE.exec(target) ?? [];
  return rest === undefined ? undefined : { type, repository, revision, rest };
}

/** Reads the URL of a revision's description, or of the list of its files. `base` is what precedes the path at the origin. */
export function hubListingAt(
  url: string,
): (HubRevision & { readonly base: string; readonly isTree: boolean }) | undefined {
  const [, base, type = '', repository = '', kind, revision = ''] = LISTING.exec(url) ?? [];
  return base === undefined ? undefined : { base, type, repository, revision, isTree: kind === 'tree' };
}

export const filePathOf = ({ type, repository, revision }: HubRevision, rest: string): string =>
  `${type === 'models' ? '' : `/${type}`}/${repository}/resolve/${revision}/${rest}`;

export const descriptionPathOf = ({ type, repository, revision }: HubRevision): string =>
  `/api/${type}/${repository}/revision/${revision}`;

/** Has the query of `snapshot_download`. */
export const treePathOf = ({ type, repository, revision }: HubRevision): string =>
  `/api/${type}/${repository}/tree/${revision}?recursive=true&expand=false`;
