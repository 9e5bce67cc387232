import { extensionPattern } from './file-types.ts';

// A link may grant access by a token in any place, and under any name. Only the origin knows, but a token must be hard to
// guess, so it is long and looks random. Hashes and ids look the same. Use this only to show or to serve less.

/**
 * Runs of the characters of hex and base64, also escaped, that are long enough for a token. A shorter one must be a whole
 * segment or value, as in a link that shares a file, because the names of scripts contain hashes.
 */
const LONG_RUN = /(?:[\w+-]|%2[BF]){20,}|(?<=[/=])[\w-]{12,}(?=[/?&;]|$)/gi;
/** No word or number is this long. */
const UNBROKEN = /[a-z]{24}|[A-Z]{24}|\d{24}/;
/** Words seldom change between digits, small letters and capitals. Random text does so all the time. */
const CHANGE = /\d(?=[A-Za-z])|[A-Za-z](?=\d)|[a-z](?=[A-Z])/g;
const CHANGES_MIN = 4;
/** Matches a short code, an image size, or words with a number. It rejects most short tokens that `isRandom` misses. */
const READABLE = /^(?:\w{0,6}|\d+x\d+|(?:[a-z]*(?:[A-Z][a-z]{2,})*|[A-Z]+)\d*)$/;
/** Seconds or milliseconds since 1970. A signed link states when it was made, or when it expires. */
const UNIX_TIME = /(?<![a-z\d])[12]\d{9}(?:\d{3})?(?![a-z\d])/i;
/** The name of a script, style or font, or the parameter with its version. Builds put hashes and times there. */
const BUILD_MARK = new RegExp(
  `(?<=/)[^/?]*${extensionPattern('bundled')}(?:[?](?:v|ver|version)=[\\w.-]*)?$`,
);

const isRandom = (run: string): boolean =>
  UNBROKEN.test(run) || (run.replace(/%../g, '-').match(CHANGE)?.length ?? 0) >= CHANGES_MIN;

const isPlain = (run: string): boolean =>
  !isRandom(run) && run.split(/[_+-]|%../).every((part) => READABLE.test(part));

export const replaceTokens = (url: string, replace: (token: string) => string): string =>
  url.replace(LONG_RUN, (run) => (isPlain(run) ? run : replace(run)));

/** Whether `host/path?query` may be a link that expires. In doubt, it may. */
export function mayExpire(url: string): boolean {
  const target = url.slice(url.indexOf('/')).replace(BUILD_MARK, '');
  return UNIX_TIME.test(target) || !(target.match(LONG_RUN) ?? []).every(isPlain);
}
