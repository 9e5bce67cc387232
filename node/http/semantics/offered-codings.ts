import { isCompressible } from './codings.ts';
import { type Fields, firstOf, linesOf } from './fields.ts';
import { namesFile } from './media-types.ts';
import { FACTS } from './variants.ts';
import type { RequestLines } from './vary.ts';
import { canonicalEncodings } from './vary.ts';

// One stored text serves every Accept-Encoding. Otherwise, the first client would decide: nginx states no Vary by
// default, so after one request by a monitor without that header, all browsers would get the page uncompressed.
//
// curl misses /index.html. Its fill *offers* the origin the codings of a browser, and stores the gzip that comes back.
// Browsers get those bytes, and so does a client that accepts only gzip. For curl, they are decoded
// (`delivery/compression.ts`).
//
// - A response serves a narrower offer than its own, but never a wider one, for which the origin may have a smaller body.
// - Only pages and their parts are decoded. Downloads, ranges and calls of an API need the origin's bytes, length and
//   strong validator, so their requests keep their own offer (`EdgeRequest.takesDecoded`).
// - A response that cannot be stored is never fetched again, so a wider offer must not spoil it. An encoder may hold back
//   the events of /feed, and /download may label its archive as gzip. So a first fill is widened only for the name of a
//   static text. Any other page that comes uncompressed from nginx gets a Vary, so the first browser fetches its own.

const STATIC_TEXT =
  /^[^?]*\/[^?]*\.(?:html?|css|[cm]?js|map|webmanifest|svg|xml|rss|atom|ico|[ot]tf)(?:\?|$)/i;
const DATA_FILE = /^[^?]*\.(?:json|txt)(?:\?|$)/i;
const OFFER = /(?:^|\n)accept-encoding\n=(.*)\n/;

/** Whether a key names a page, or a part of one that origins compress. */
export const namesText = (key: string): boolean =>
  !namesFile(key) || namesStaticText(key) || DATA_FILE.test(key);

/** Whether a key names a text that is neither a stream nor a download. */
export const namesStaticText = (key: string): boolean => STATIC_TEXT.test(key);

/** Whether the origin might have compressed a page, had the `request` offered a coding. Other servers then state Vary. */
export const lacksOffer = (request: Fields, response: Fields, size: number | undefined): boolean =>
  canonicalEncodings(linesOf(request, 'accept-encoding')) === '' &&
  /^text\/html\b/i.test(firstOf(response, 'content-type') ?? '') &&
  /nginx|openresty|tengine|iis/i.test(firstOf(response, 'server') ?? '') &&
  isCompressible(response, size);

/** Returns the canonical Accept-Encoding with which a variant was fetched, if it varies by that header. */
export const offerOf = (variant: string): string | undefined => OFFER.exec(variant)?.[1];

export const withOffer =
  (lines: RequestLines, offer: string): RequestLines =>
  (name) =>
    name === 'accept-encoding' ? [offer] : lines(name);

export interface CodedResponse {
  readonly status: number;
  /** See `offerOf`. */
  readonly offer: string | undefined;
  readonly coding: string;
  /** See `isTransformable`. */
  readonly isTransformable: boolean;
}

/** Returns a request with the offer of a response, if its client can take that response. Otherwise returns `lines`. */
export function widenedFor(response: CodedResponse, lines: RequestLines): RequestLines {
  const { offer, coding, status } = response;
  if (offer === undefined) return lines;
  const own = canonicalEncodings(lines('accept-encoding'));
  if (own === offer) return lines;
  // A widened fill still finds the variant for its client's own offer.
  if (offer === '') return lines(FACTS.takesDecoded).length > 0 ? withOffer(lines, offer) : lines;
  if (!offer.includes(own)) return lines;
  // A redirect may lead to a compressed file.
  if (status >= 300 && status < 400) return lines;
  const isDecoded = () => own === '' && response.isTransformable && lines(FACTS.takesDecoded).length > 0;
  return coding === own || coding === 'identity' || isDecoded() ? withOffer(lines, offer) : lines;
}

export const isOffered = (coding: string, offer = ''): boolean => offer.split(', ').includes(coding);
