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

const TEXT_FILE = /^[^?]*\.(?:css|[cm]?js|map|json|webmanifest|svg|xml|rss|atom|txt|ico|[ot]tf)(?:\?|$)/i;
const OFFER = /(?:^|\n)accept-encoding\n=(.*)\n/;

/** Whether a key names a page, or a part of one that origins compress. */
export const namesText = (key: string): boolean => !namesFile(key) || TEXT_FILE.test(key);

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
  return coding === own || !isOffered(coding, offer) || isDecoded() ? withOffer(lines, offer) : lines;
}

export const isOffered = (coding: string, offer = ''): boolean => offer.split(', ').includes(coding);
