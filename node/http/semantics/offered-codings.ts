import { hasFileTrait, namesFile } from '../../../protocol/sites/file-types.ts';
import { isCompressible } from './codings.ts';
import { type Fields, firstOf, linesOf } from './fields.ts';
import { canonicalEncodings, type RequestLines, withLine } from './vary.ts';

// A client's request offers the origin no coding that this client does not accept. Its response may be unstorable, and so
// cannot be fetched again if an encoder has spoiled it, or holds back the events of a stream.
//
// A browser misses /index.html, and its fill stores the gzip that comes back. A client that accepts only gzip gets those
// bytes too. curl fetches its own variant, because it may need the origin's length and strong validator.
//
// - A response serves a narrower offer than its own, but never a wider one, for which the origin may have a smaller body.
// - nginx states no Vary by default, so after one request by curl, all browsers would get the page uncompressed. Such a
//   response therefore gets a Vary, and the first browser fetches its own (`lacksOffer`).

const DATA_FILE = /^[^?]*\.(?:json|txt)(?:\?|$)/i;
const OFFER = /(?:^|\n)accept-encoding\n=(.*)\n/;

/** Whether a key names a page, or a part of one that origins compress. */
export const namesText = (key: string): boolean =>
  !namesFile(key) || hasFileTrait(key, 'text') || DATA_FILE.test(key);

/** Whether the origin might have compressed a page or a part of one, had the `request` offered a coding. */
export const lacksOffer = (
  key: string,
  request: Fields,
  response: Fields,
  size: number | undefined,
): boolean =>
  canonicalEncodings(linesOf(request, 'accept-encoding')) === '' &&
  (hasFileTrait(key, 'text') || /^text\/html\b/i.test(firstOf(response, 'content-type') ?? '')) &&
  isCompressible(response, size);

/** Returns the canonical Accept-Encoding with which a variant was fetched, if it varies by that header. */
export const offerOf = (variant: string): string | undefined => OFFER.exec(variant)?.[1];

export interface CodedResponse {
  readonly status: number;
  /** See `offerOf`. */
  readonly offer: string | undefined;
  readonly coding: string;
}

/** Returns a request with the offer of a response, if its client can take that response. Otherwise returns `lines`. */
export function widenedFor(response: CodedResponse, lines: RequestLines): RequestLines {
  const { offer, coding, status } = response;
  if (offer === undefined) return lines;
  const own = canonicalEncodings(lines('accept-encoding'));
  if (own === offer) return lines;
  if (!offer.includes(own)) return lines;
  // Do not share a redirect across offers, because it may lead to a compressed file.
  if (status >= 300 && status < 400) return lines;
  return coding === own || coding === 'identity' ? withLine(lines, 'accept-encoding', offer) : lines;
}
