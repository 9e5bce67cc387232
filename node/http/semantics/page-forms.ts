import { type Fields, firstOf } from './fields.ts';

/**
 * Many sites answer the URL of a page with data if Accept asks for that, as for ActivityPub, and omit Accept from Vary.
 */

const PAGE = /^text\/html\s*(?:[;,]|$)/i;
const DATA = /^(?:application\/(?:activity\+|ld\+)?json|text\/markdown)\s*(?:[;,]|$)/i;
/** Plain JSON mostly has URLs of its own, whose clients should share it whatever they accept. */
const PLAIN_JSON = /^application\/json/i;

/** Whether a client's first choice is a page and the response is data, or the other way round. */
export function isOtherForm(response: Fields, accept = ''): boolean {
  const other = PAGE.test(accept) ? DATA : DATA.test(accept) ? PAGE : undefined;
  return other?.test(firstOf(response, 'content-type') ?? '') === true;
}

/** Whether a response is probably the form of a page that Accept has selected. */
export function isSelectedForm(response: Fields, accept = ''): boolean {
  const type = DATA.test(accept) ? (firstOf(response, 'content-type') ?? '') : '';
  return DATA.test(type) && !PLAIN_JSON.test(type);
}
