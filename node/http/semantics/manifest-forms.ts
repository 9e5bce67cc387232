import { membersOf } from './fields.ts';
import { type RequestLines, withLine } from './vary.ts';

// A registry converts an image for a client that does not accept its format. So a tag varies by Accept, which each program
// spells in its own way. But the response to a request for all formats is the image as it was pushed, and every client that
// lists its type would get the same.

/** The value of Accept for a manifest. */
export const MANIFEST_TYPES = [
  'application/vnd.oci.image.index.v1+json',
  'application/vnd.oci.image.manifest.v1+json',
  'application/vnd.docker.distribution.manifest.list.v2+json',
  'application/vnd.docker.distribution.manifest.v2+json',
].join(', ');

const TYPES = MANIFEST_TYPES.split(', ');
const ACCEPT = /(?:^|\n)accept\n=(.*)\n/;

/** Returns the Accept with which a variant was fetched, if that is a manifest as it was pushed. */
export function fullAcceptOf(variant: string, type: string | undefined): string | undefined {
  const accept = type !== undefined && TYPES.includes(type) ? ACCEPT.exec(variant)?.[1] : undefined;
  return accept && TYPES.every((one) => accept.split(',').includes(one)) ? accept : undefined;
}

/** Returns a request with the `fullAccept` of a manifest, if it lists the type of that. Otherwise returns `lines`. */
export function acceptingAll(
  {
    fullAccept,
    contentType = '',
  }: { readonly fullAccept: string | undefined; readonly contentType: string | undefined },
  lines: RequestLines,
): RequestLines {
  if (fullAccept === undefined || !membersOf(lines('accept')).includes(contentType)) return lines;
  return withLine(lines, 'accept', fullAccept);
}
