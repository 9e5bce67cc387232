import { type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';

/** Maps system error codes to a Presage code and a Proxy-Status error type (RFC 9209 §2.3). */
const CAUSES: Readonly<Record<string, readonly [code: ErrorCode, proxyStatus: string]>> = {
  ERR_HTTP2_ERROR: ['ORIGIN_PROTOCOL', 'http_protocol_error'],
  ECONNRESET: ['ORIGIN_UNREACHABLE', 'connection_terminated'],
  EPIPE: ['ORIGIN_UNREACHABLE', 'connection_terminated'],
  ECONNREFUSED: ['ORIGIN_UNREACHABLE', 'connection_refused'],
  ETIMEDOUT: ['ORIGIN_TIMEOUT', 'connection_timeout'],
  ENOTFOUND: ['ORIGIN_UNREACHABLE', 'dns_error'],
  EAI_AGAIN: ['ORIGIN_UNREACHABLE', 'dns_error'],
  EHOSTUNREACH: ['ORIGIN_UNREACHABLE', 'destination_ip_unroutable'],
  ENETUNREACH: ['ORIGIN_UNREACHABLE', 'destination_ip_unroutable'],
};
const MALFORMED = ['ORIGIN_PROTOCOL', 'http_protocol_error'] as const;
const UNKNOWN = ['ORIGIN_UNREACHABLE', 'destination_unavailable'] as const;

const unsent = new WeakSet<PresageError>();

/** Converts the failure of an origin request. `data.proxyStatus` is the error type of RFC 9209. */
export function originError(error: unknown, aborted: boolean): PresageError {
  if (error instanceof PresageError) return error;
  if (aborted) return new PresageError('CANCELLED', undefined, {}, error);
  const raw = error as NodeJS.ErrnoException;
  const [code, proxyStatus] = CAUSES[raw.code ?? ''] ?? (raw.code?.startsWith('HPE_') ? MALFORMED : UNKNOWN);
  return new PresageError(code, `${proxyStatus}: ${raw.message ?? String(error)}`, { proxyStatus }, error);
}

/** Converts the failure to open a connection. */
export function dialError(error: unknown): PresageError {
  const failure = originError(error, false);
  unsent.add(failure);
  return failure;
}

/** Whether no byte of the failed request has left this PoP. */
export const wasUnsent = (error: PresageError): boolean => error.code === 'ORIGIN_BUSY' || unsent.has(error);

/** Whether this PoP has got no connection to the origin. Another PoP may have a way. */
export const foundNoWay = (error: PresageError): boolean => error.code !== 'ORIGIN_BUSY' && unsent.has(error);
