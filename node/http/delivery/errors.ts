import { ERRORS, type ErrorCode, type PresageError } from '../../../protocol/core/errors.ts';
import { redirectToHttps } from '../admission/https-redirect.ts';
import { ownReply, type Reply } from '../cache/reply.ts';
import type { Forwarded } from '../cache/source.ts';
import { type OwnResponse, problemDetails } from '../messages/messages.ts';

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
  ORIGIN_SECRET: 502,
  ORIGIN_REGION: 502,
  ORIGIN_REDIRECT: 502,
  ORIGIN_CORRUPT: 502,
  ORIGIN_CHANGED: 502,
  ORIGIN_PROTOCOL: 502,
  ACTOR_STOPPED: 503,
  CANCELLED: 503,
};

/** Returns the response to a request that the PoP has refused or could not serve. */
export function refusalResponse(error: PresageError, pop: string, tlsPort?: number): OwnResponse {
  const { status } = error.data;
  return error.code === 'HTTP_INSECURE'
    ? redirectToHttps(error, tlsPort)
    : problemOf(error, pop, typeof status === 'number' ? status : undefined);
}

export const refusalReply = (error: PresageError, pop: string, tlsPort: number | undefined): Reply =>
  ownReply(refusalResponse(error, pop, tlsPort), { kind: 'none', error: error.code });

/** Whether the origin can still serve a client that has no byte yet: only the cache has failed, or one version is gone. */
export const isRecoverable = ({ code }: PresageError): boolean =>
  /^(?:CONTENT_|STORE_|ORIGIN_CHANGED)/.test(code);

/** Returns the reply to a miss whose fetch has failed. */
export const failureReply = (error: PresageError, pop: string, why: Forwarded, detail?: string): Reply =>
  ownReply(problemOf(error, pop), { kind: 'miss', why, detail, error: error.code });

/**
 * Returns an uncacheable error response with problem details (RFC 9457). Adds the header line in `data.field`, if any,
 * and Proxy-Status (RFC 9209) for origin errors.
 */
function problemOf(error: PresageError, pop: string, status = STATUS[error.code] ?? 500): OwnResponse {
  const [meaning] = ERRORS[error.code];
  // Clients see details of `HTTP_*` errors only. Other messages could reveal internal details.
  const detail = error.code.startsWith('HTTP_') ? error.message : meaning;
  const fields: [string, string][] = [
    ['content-type', 'application/problem+json'],
    ['cache-control', 'no-store'],
  ];
  if (status === 429 || status === 503) fields.push(['retry-after', '1']);
  const { field, proxyStatus } = error.data;
  const [name, value] = typeof field === 'string' ? field.split(': ', 2) : [];
  if (name && value) fields.push([name, value]);
  if (error.code.startsWith('ORIGIN_'))
    fields.push([
      'proxy-status',
      `${pop}; error=${typeof proxyStatus === 'string' ? proxyStatus : 'proxy_internal_error'}`,
    ]);
  return { status, fields, text: problemDetails(status, error.code, detail) };
}
