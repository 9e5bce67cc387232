import { hash } from 'node:crypto';
import type { Sample } from '../../../protocol/checks/noise.ts';
import { hashesOf, type Print } from '../../../protocol/checks/prints.ts';
import { type Traits, traitsOf } from '../../../protocol/checks/traits.ts';
import { hash32 } from '../../../protocol/math/rendezvous.ts';
import { pairOf } from '../../../protocol/sites/conditions.ts';
import type { EdgeRequest } from '../admission/request.ts';
import { type Body, decompressed } from '../formats/text.ts';
import { firstOf } from '../semantics/fields.ts';
import { hasUnkeyedCookies, type Terms } from '../semantics/terms.ts';
import type { ResponseHead } from '../semantics/variants.ts';

/** Maximum size of a body that is compared, before and after decoding, bytes. */
export const BODY_BYTES_MAX = 1024 * 1024;

/** Returns a whole body, or `undefined` if it is too large. Throws if it cannot be read. */
export async function collect(body: Body): Promise<Buffer | undefined> {
  const pieces: Uint8Array[] = [];
  let length = 0;
  for await (const piece of body) {
    length += piece.length;
    if (length > BODY_BYTES_MAX) return undefined;
    // The source may use its buffer again.
    pieces.push(Buffer.from(piece));
  }
  return Buffer.concat(pieces);
}

async function decoded({ headers }: ResponseHead, body: Uint8Array): Promise<Buffer | undefined> {
  try {
    return await collect(decompressed([body], firstOf(headers, 'content-encoding') ?? 'identity'));
  } catch {
    // The coding is unknown or corrupt, so only the validator can be compared.
    return undefined;
  }
}

/** Returns the head as that of the whole response. */
export const asWhole = ({ status, headers }: ResponseHead): ResponseHead => ({
  status: status === 206 || status === 304 ? 200 : status,
  headers,
});

/** Prepares a response for comparisons. A redirect gets the `removed` parameters back, so they do not count. Never rejects. */
export async function sampleOf(
  head: ResponseHead,
  terms: Terms,
  body: Uint8Array | undefined,
  removed: readonly string[] = [],
): Promise<Sample> {
  const { status, headers } = asWhole(head);
  const isRedirect = status >= 300 && status < 400;
  const bytes = isRedirect
    ? Buffer.alloc(0)
    : body && status === head.status
      ? await decoded(head, body)
      : undefined;
  // Web servers mark the ETag of a body that they have compressed.
  const validator =
    firstOf(headers, 'etag')?.replace(/^W\/|-(?:gzip|br)(?="$)/g, '') ?? firstOf(headers, 'last-modified');
  const shared = headers
    .filter(([name]) => !terms.omit.includes(name))
    .map(([name, value]) => [name, name === 'location' ? without(removed, value) : value] as const);
  const print: Print = {
    status,
    isShareable: !terms.refusal && (terms.lifetimeMs > 0 || head.status === 304),
    headers: status === head.status ? hashesOf(shared) : undefined,
    body: bytes && hash('sha256', bytes, 'base64'),
    validator: validator === undefined ? undefined : hash32(validator),
  };
  return { print, text: bytes?.toString('latin1') ?? '' };
}

const without = (parameters: readonly string[], url: string): string =>
  url
    .split(/[?&]/)
    .filter((part) => !parameters.includes(part))
    .join('&');

/** Returns the traits of a request that do not select a response with these names in Vary. */
export function traitsOfRequest(request: EdgeRequest, names: readonly string[]): Traits {
  const { removedCookies, removedParameters, allCookies, lines } = request;
  const removed = new Set(removedCookies);
  const isUnkeyed = (pair: string) =>
    pair.trim() !== '' && (!names.includes('cookie') || removed.has(pairOf(pair)[0]));
  return traitsOf({
    cookies: allCookies.split(';').filter(isUnkeyed),
    parameters: removedParameters,
    header: (name) => (names.includes(name) ? undefined : lines(name)[0]),
  });
}

/** Whether the response to a request could enter the store as it is. */
export const isGuest = (request: EdgeRequest, names: readonly string[]): boolean =>
  !request.isReduced && !hasUnkeyedCookies(request, names);
