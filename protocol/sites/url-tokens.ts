import { memoized } from '../core/memoized.ts';
import { extensionPattern, hasFileTrait } from './file-types.ts';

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

const hasTokenOrTime = (target: string): boolean =>
  UNIX_TIME.test(target) || !(target.match(LONG_RUN) ?? []).every(isPlain);

/** Whether `host/path?query` may be a link that expires. In doubt, it may. */
export const mayExpire = (url: string): boolean =>
  hasTokenOrTime(url.slice(url.indexOf('/')).replace(BUILD_MARK, ''));

/** The presets for web servers. The paths of packages and streams are full of hashes and times that grant nothing. */
const FOR_WEBSITES = ['static', 'wordpress'];
/** A query that only makes browsers fetch a file again. */
const VERSION_QUERY = /^\?(?:(?:_|h|hash|id|m|rev|t|ts|v|ver|version)=)?[\w.-]*$/;
/**
 * The parameters that grant nothing, by preset. No test can tell a short code from a word, so any other may be the token of a
 * link. A final `*` stands for the rest of a name.
 */
const PARAMETERS: Readonly<Record<string, string>> = {
  wordpress: [
    'p page_id attachment_id page paged cpage m year monthnum day author cat category_name tag post_type name pagename',
    'feed embed amp lang replytocom order orderby query-* sitemap sitemap-* w h resize fit ssl',
    '_ product product_cat product_tag product-page min_price max_price rating_filter filter_* query_type_* attribute_*',
  ].join(' '),
  hls: '_HLS_*',
  vod: '_HLS_*',
  oci: 'ns',
  pypi: 'format',
  go: 'go-get',
  huggingface: 'download recursive expand blobs limit securityStatus',
};
const knownParameterOf = memoized(
  (preset) =>
    new RegExp(
      `^(?:${`v ver version rev utm_* gad_* ${PARAMETERS[preset] ?? ''}`.replaceAll(' ', '|').replaceAll('*', '[^=]*')})(?:=|$)`,
    ),
);
/** The name of an article, such as `rtx-4090-24gb-gddr6x-oc`. Unlike hex, it has a later letter, and unlike base64, no capital. */
const SLUG = /(?<=\/)(?=[^/]*[g-z])[a-z\d]{1,16}(?:-[a-z\d]{1,16}){2,}(?=[/.]|$)/g;

/**
 * Like `mayExpire`, for a URL to which a preset gives a lifetime. The fingerprint of a picture, script, style or font does not
 * count. A folder that names a time after `now`, Unix ms, counts under any preset.
 */
export function mayBeLink(key: string, preset: string, now = Number.POSITIVE_INFINITY): boolean {
  const [, folders = '', name = '', query = ''] = /^[^/]*([^?]*\/)([^?]*)(.*)$/.exec(key) ?? [];
  const isCode = hasFileTrait(name, 'bundled') || hasFileTrait(name, 'critical');
  const isPart = isCode || hasFileTrait(name, 'image');
  const isKnown = (parameter: string) => knownParameterOf(preset).test(parameter);
  const isPlainQuery = () => query.slice(1).split(/[&;]/).every(isKnown) && !hasTokenOrTime(query);
  // Builds put `id` only after the names of code. That of a picture may be all that opens it.
  const isVersion = isPart && VERSION_QUERY.test(query) && (isCode || !query.startsWith('?id='));
  if (query.length > 1 && !isVersion && !isPlainQuery()) return true;
  const [time = '0'] = UNIX_TIME.exec(folders) ?? [];
  if (1000 * Number(time.slice(0, 10)) > now) return true;
  if (isCode || !FOR_WEBSITES.includes(preset)) return false;
  const path = isPart ? folders : folders + name;
  return UNIX_TIME.test(path) || hasTokenOrTime(path.replace(SLUG, ''));
}
