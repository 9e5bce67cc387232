import { type Replica, SHARING_RULES } from '../../../protocol/replica.ts';
import { SLICE_BYTES, sliceOf } from '../../../protocol/slices.ts';
import { firstOf } from './fields.ts';
import { policyOf } from './policy.ts';
import type { Terms } from './terms.ts';

/**
 * Why a response that an older release stored may be personal. Those releases shared `private` responses that had
 * Surrogate-Control, responses that renewed a session, and responses on a connection with another client's NTLM login.
 * Only the first kind shows in the stored fields.
 * - `personal`: never served. It is `private`, or may have lost the cookie that would now keep it from the store.
 * - `page`: served once the origin has shown that it needs no login.
 * - `file`: like `page`, but also served while the origin fails.
 */
export type Doubt = 'personal' | 'page' | 'file';

const PAGE_TYPES = /html|json|[/+]xml|x-component/i;

/** `size` is that of the whole file, bytes. */
export function doubtOf(replica: Replica, { refusal }: Terms, size: number): Doubt | undefined {
  // A slice is reached only through the head of its file.
  if (replica.rules >= SHARING_RULES || sliceOf(replica.key)) return undefined;
  if (refusal === 'private') return 'personal';
  const { directives } = policyOf(replica.headers);
  const named = [...directives.fieldsOf('private'), ...directives.fieldsOf('no-cache')];
  const hidesCookie = directives.has('s-maxage') || named.includes('set-cookie');
  // To fetch a small response again costs the origin hardly more than a question about it.
  if (hidesCookie && size <= SLICE_BYTES) return 'personal';
  const type = firstOf(replica.headers, 'content-type') ?? 'text/plain';
  if (PAGE_TYPES.test(type)) return 'page';
  const isPublicFile = directives.has('public') && !hidesCookie && !/^text\/plain/i.test(type);
  return isPublicFile ? undefined : 'file';
}
