import type { EdgeContext } from '../cache/context.ts';
import type { Fetched, StoredResponse } from '../cache/stored-response.ts';
import { discard } from '../origins/bodies.ts';
import { codingOf, type Fields, firstOf } from '../semantics/fields.ts';
import { isRemoved } from '../semantics/removals.ts';
import { hasValidator, mayMeanNotNewer } from '../semantics/validators.ts';

/**
 * Whether a 304 could confirm a response. After a rollback, it would leave a file marked as removed. And another origin may
 * have an older date, or the same ETag, for other content. So may a file whose purge this PoP has missed, whose head must
 * then not be joined with new slices.
 */
export function isRevalidable({ deps: { index, hasSlices } }: EdgeContext, stored: StoredResponse): boolean {
  const { replica, file, headers } = stored;
  if (file && index.hasUnsureBytes(replica) && !hasSlices?.(replica, file.size)) return false;
  return stored.validity(index) !== 'unconfirmed' && !isRemoved(headers) && !index.isSetAside(replica);
}

/**
 * Returns a 304 that names its version. If the origin's own does not, the response to a HEAD stands in for it, which spares
 * the body of an unchanged file. Returns `undefined` if that has another length or coding. Throws `ORIGIN_*`.
 */
export async function withProof(
  notModified: Fetched,
  known: { readonly headers: Fields; readonly size: number | undefined },
  sendHead: () => Promise<Fetched>,
): Promise<Fetched | undefined> {
  if (!mayMeanNotNewer(notModified.response.headers, known.headers)) return notModified;
  const head = await sendHead();
  discard(head.response);
  const { status, headers } = head.response;
  const isAlike =
    codingOf(headers) === codingOf(known.headers) &&
    Number(firstOf(headers, 'content-length') ?? known.size) === known.size;
  return status === 200 && hasValidator(headers) && isAlike
    ? { ...head, response: { ...head.response, status: 304 } }
    : undefined;
}
