import { BORROWED, type Turn } from '../origins/background.ts';
import type { FillRequest } from './fill.ts';
import { isOwnRequest } from './fill-request.ts';
import { PURPOSES } from './purposes.ts';

/** Returns how a fill waits for its origin, or `undefined` if a client waits for it. */
export function turnOf(request: FillRequest): Turn | undefined {
  if (!isOwnRequest(request)) return request.purpose === 'revalidation' ? BORROWED : undefined;
  const { purpose, replication } = request;
  if (purpose === 'audit') return { priority: 'check', isPatient: true };
  // Preloads and lazy scripts wait out a pause of the origin. Failing fast would use up their lists of files.
  const isPatient = purpose === 'release' || (purpose === 'copy' && !replication);
  return { priority: PURPOSES[purpose].isBulk ? 'bulk' : 'soon', isPatient };
}
