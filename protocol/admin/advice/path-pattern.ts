/** A group of similar paths. An empty part stands for any. */
export interface PathPattern {
  /** First folder, with its final slash. */
  readonly folder: string;
  /** Extension with its dot, or the final slash of the path. */
  readonly ending: string;
}

/** A folder with a digit is probably a date, an id or a token. The characters mean the same in a rule and in TOML. */
const FOLDER = /^\/([A-Za-z_@-][A-Za-z_.-]{0,31}\/|v\d\/)./;
const ENDING = /(\.[A-Za-z]\w{0,7}|\/)$/;
const PLAIN = /^[\w/.~@+=,-]{1,200}$/;

/** Returns the pattern of a path without a query. */
export const patternOf = (path: string): PathPattern => ({
  folder: FOLDER.exec(path)?.[1] ?? '',
  ending: ENDING.exec(path.slice(-9))?.[1] ?? '',
});

/** Returns the pattern as `path` of a rule has it. */
export function printPattern({ folder, ending }: PathPattern): string {
  return folder === '' && ending !== '' ? `*${ending}` : `/${folder}*${ending}`;
}

/** Whether a path stands only for itself in a rule, and needs no escape in TOML. */
export const isPlain = (path: string): boolean => PLAIN.test(path);

/**
 * Returns the narrowest patterns for files with one extension: the deepest folder that several share, or else the path
 * itself. The root is never such a folder, because a star also matches slashes.
 */
export function patternsFor(paths: readonly string[], ending: string): string[] {
  const byFirstFolder = Map.groupBy(new Set(paths), (path) => path.split('/')[1]);
  return [...byFirstFolder.values()].flatMap((near) => {
    const folder = near.map(folderOf).reduce(commonFolder);
    return near.length > 1 && folder !== '/' ? `${folder}*${ending}` : near;
  });
}

const folderOf = (path: string): string => path.slice(0, path.lastIndexOf('/') + 1);

const commonFolder = (a: string, b: string): string =>
  b.startsWith(a) ? a : commonFolder(folderOf(a.slice(0, -1)), b);
