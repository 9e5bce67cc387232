import { ERRORS, type ErrorCode, type PresageError } from '../../../protocol/errors.ts';
import { type HttpResponse, problemDetails } from '../messages/messages.ts';

const STATUS: Partial<Record<ErrorCode, number>> = {
  HTTP_MALFORMED: 400,
  HTTP_UNKNOWN_SITE: 421,
  HTTP_TOO_LARGE: 431,
  HTTP_FORBIDDEN: 403,
  HTTP_LIMITED: 429,
  HTTP_OVERLOADED: 503,
  ORIGIN_BUSY: 503,
  ORIGIN_TIMEOUT: 504,
  ORIGIN_UNREACHABLE: 502,
  ORIGIN_TLS: 502,
  ORIGIN_PROTOCOL: 502,
  ACTOR_STOPPED: 503,
  CANCELLED: 503,
};
/** Reported for a request whose client has left, as in nginx. It is never sent. */
const CLIENT_LEFT = 499;

/**
 * Sends an uncacheable error response with problem details (RFC 9457). Adds the header line in `data.field`, if any,
 * and Proxy-Status (RFC 9209) for origin errors. Aborts the response if its head was already sent.
 */
export function sendError(
  response: HttpResponse,
  error: PresageError,
  pop: string,
  cacheStatus?: string,
  status = STATUS[error.code] ?? 500,
): { status: number; bytes: number } {
  if (response.headersSent || response.destroyed) {
    response.destroy();
    return { status: error.code === 'CANCELLED' ? CLIENT_LEFT : status, bytes: 0 };
  }
  const [meaning] = ERRORS[error.code];
  // Clients see details of `HTTP_*` errors only. Other messages could reveal internal details.
  const detail = error.code.startsWith('HTTP_') ? error.message : meaning;
  const text = problemDetails(status, error.code, detail);
  const head = ['content-type', 'application/problem+json', 'cache-control', 'no-store'];
  if (status === 429 || status === 503) head.push('retry-after', '1');
  const { field } = error.data;
  if (typeof field === 'string') head.push(...field.split(': ', 2));
  if (cacheStatus !== undefined) head.push('cache-status', cacheStatus);
  const { proxyStatus } = error.data;
  if (error.code.startsWith('ORIGIN_'))
    head.push(
      'proxy-status',
      `${pop}; error=${typeof proxyStatus === 'string' ? proxyStatus : 'proxy_internal_error'}`,
    );
  head.push('content-length', String(Buffer.byteLength(text)));
  response.writeHead(status, head).end(text);
  return { status, bytes: text.length };
}
