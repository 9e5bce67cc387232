import type { Fetched } from '../cache/stored-response.ts';
import { discard } from '../origins/bodies.ts';
import { codingOf, type Fields, firstOf } from '../semantics/fields.ts';
import { hasValidator, mayMeanNotNewer } from '../semantics/validators.ts';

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
