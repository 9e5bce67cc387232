import { isParticular } from '../../../protocol/core/replica.ts';
import type { Resolved } from '../admission/request.ts';
import { isSegment } from '../proxy/endless.ts';
import { isTransformable } from '../semantics/codings.ts';
import { namedHashOf } from '../semantics/named-content.ts';
import { hasStrongValidator } from '../semantics/validators.ts';
import type { Streaming } from './fill.ts';

/**
 * Whether other clients may read a body while it arrives, because a second request would bring the same bytes if it breaks
 * off. Any other body may differ each time, as by a nonce, so they get nothing of it before its end, as in nginx.
 */
export function mayReadAlong(
  resolved: Resolved,
  { file, status, headers, receivedAt, variant }: Streaming,
): boolean {
  if (file) return true;
  // A response for one person is never continued (`continued-reply.ts`).
  if (status !== 200 || isParticular(variant)) return false;
  return (
    hasStrongValidator(headers, receivedAt) ||
    namedHashOf(resolved.key) !== undefined ||
    // Exclude text, because a playlist may have a number in its name just like a segment.
    (isSegment(resolved) && !isTransformable(headers))
  );
}
