import { replaceTokens } from '../../sites/url-tokens.ts';

/** Maximum length of a URL in `top` and `tail`, characters. */
export const SHOWN_URL_MAX = 300;
/** Stands for the part of a URL that is not shown. */
export const OMITTED = '…';

/** Any parameter could be a credential, so only these, which usually select content, keep their values. */
const PLAIN_NAMES =
  /^(?:id|page|page_id|title|action|category|v|ver|version|w|h|width|height|size|format|type|lang|sort|limit|offset|service)$/i;
const PLAIN_VALUE = /^[\w.,:+…-]*$/;
/** `p` is a post of WordPress, but also the password of Subsonic. */
const POST_NUMBER = /^p=\d{1,7}$/;
/** The length that is left of a token. */
const KEPT_LENGTH = 6;

/**
 * Returns `host/path?query` without what could give its reader access: the values of most parameters, also in the path,
 * and the ends of tokens. A URL that is already shown this way stays as it is.
 *
 * @example
 * shownUrl('a.example/reset/9f86d081884c7d659a2feaa0?page=2&code=4711'); // a.example/reset/9f86d0…?page=2&code=…
 */
export function shownUrl(url: string): string {
  // A token at the limit must still be recognized.
  const [start = ''] = url.slice(0, 2 * SHOWN_URL_MAX).split('#', 1);
  const mark = start.includes('?') ? start.indexOf('?') : start.length;
  const path = start.slice(0, mark).replace(/(=|%3D)[^/;]+/gi, `$1${OMITTED}`);
  const query = start.slice(mark).replace(/(?<=^\?|&)[^&]+/g, shownParameter);
  const shown = replaceTokens(path + query, (token) => token.slice(0, KEPT_LENGTH) + OMITTED);
  return shown.length > SHOWN_URL_MAX ? shown.slice(0, SHOWN_URL_MAX - 1) + OMITTED : shown;
}

function shownParameter(pair: string): string {
  const mark = pair.indexOf('=');
  if (mark < 0) return OMITTED;
  if (POST_NUMBER.test(pair)) return pair;
  const name = pair.slice(0, mark);
  return PLAIN_NAMES.test(name) && PLAIN_VALUE.test(pair.slice(mark + 1)) ? pair : `${name}=${OMITTED}`;
}
