import { headerOf, type RequestHead } from './messages.ts';

/** Size below which a body is cheaper to send in vain than a round trip to the origin, bytes. */
const SMALL_BYTES = 1024 * 1024;

/** Returns who tells a client with `Expect: 100-continue` to send its body (RFC 9110 §10.1.1). */
export function whoContinues(request: Pick<RequestHead, 'rawHeaders'>): 'pop' | 'origin' | undefined {
  if (headerOf(request, 'expect')?.toLowerCase() !== '100-continue') return undefined;
  return Number(headerOf(request, 'content-length')) < SMALL_BYTES ? 'pop' : 'origin';
}
