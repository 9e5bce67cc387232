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

/** Returns the pattern of a path without a query. */
export const patternOf = (path: string): PathPattern => ({
  folder: FOLDER.exec(path)?.[1] ?? '',
  ending: ENDING.exec(path.slice(-9))?.[1] ?? '',
});

/** Returns the pattern as `path` of a rule has it. */
export function printPattern({ folder, ending }: PathPattern): string {
  return folder === '' && ending !== '' ? `*${ending}` : `/${folder}*${ending}`;
}

/** Whether a rule for `outer` also matches the paths of `inner`, because a star matches slashes and dots. */
export const covers = (outer: PathPattern, inner: PathPattern): boolean =>
  ['', inner.folder].includes(outer.folder) && ['', inner.ending].includes(outer.ending);
