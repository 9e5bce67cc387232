/** Maximum length of a URL in `top` and `tail`, characters. */
export const SHOWN_URL_MAX = 300;
/** Stands for the part of a URL that is not shown. */
export const OMITTED = '…';

/** Any parameter could be a credential, so only these, which usually select content, keep their values. */
const PLAIN_NAMES =
  /^(?:id|p|page|page_id|title|action|category|v|ver|version|w|h|width|height|size|format|type|lang|sort|limit|offset|service)$/i;
const PLAIN_VALUE = /^[\w.,:+-]*$/;
/** Runs of the characters of hex and base64 that are long enough for a token, and the length that is left of one. */
const LONG_RUN = /[\w+-]{20,}/g;
const KEPT_LENGTH = 6;
/** Words seldom change between digits, small letters and capitals. Random text does so all the time. */
const CHANGE = /\d(?=[A-Za-z])|[A-Za-z](?=\d)|[a-z](?=[A-Z])/g;
const CHANGES_MIN = 4;

/**
 * Returns `host/path?query` without what could give its reader access: the values of most parameters, also in the path,
 * and the ends of tokens.
 *
 * @example
 * shownUrl('a.example/reset/9f86d081884c7d659a2feaa0?page=2&code=4711'); // a.example/reset/9f86d0…?page=2&code=…
 */
export function shownUrl(url: string): string {
  // A token at the limit must still be recognized.
  const [start = ''] = url.slice(0, 2 * SHOWN_URL_MAX).split('#', 1);
  const mark = start.includes('?') ? start.indexOf('?') : start.length;
  const path = start.slice(0, mark).replace(/=[^/;]+/g, `=${OMITTED}`);
  const query = start.slice(mark).replace(/(?<=^\?|&)[^&]+/g, shownParameter);
  const shown = (path + query).replace(LONG_RUN, shortened);
  return shown.length > SHOWN_URL_MAX ? shown.slice(0, SHOWN_URL_MAX - 1) + OMITTED : shown;
}

function shownParameter(pair: string): string {
  const mark = pair.indexOf('=');
  if (mark < 0) return OMITTED;
  const name = pair.slice(0, mark);
  return PLAIN_NAMES.test(name) && PLAIN_VALUE.test(pair.slice(mark + 1)) ? pair : `${name}=${OMITTED}`;
}

const shortened = (run: string): string =>
  (run.match(CHANGE)?.length ?? 0) >= CHANGES_MIN ? run.slice(0, KEPT_LENGTH) + OMITTED : run;
