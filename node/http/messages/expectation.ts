import { headerOf, type RequestHead } from './messages.ts';

/** Size below which sending a body that the origin rejects costs less than a round trip, bytes. */
const SMALL_BYTES = 1024 * 1024;

/** Returns who tells a client with `Expect: 100-continue` to send its body (RFC 9110 §10.1.1). */
export function whoContinues(request: Pick<RequestHead, 'rawHeaders'>): 'pop' | 'origin' | undefined {
  if (headerOf(request, 'expect')?.toLowerCase() !== '100-continue') return undefined;
  return Number(headerOf(request, 'content-length')) < SMALL_BYTES ? 'pop' : 'origin';
}
