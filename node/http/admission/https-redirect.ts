import { PresageError } from '../../../protocol/core/errors.ts';
import { canonicalHost, hostName } from '../../../protocol/sites/key.ts';
import type { OwnResponse } from '../messages/messages.ts';
import { ACME_CHALLENGE } from './acme-challenge.ts';
import type { ResolvedRequest } from './request.ts';

/** Throws `HTTP_INSECURE` if the request must be redirected to HTTPS. Challenges must work without a certificate. */
export function requireHttps({ request, resolved }: ResolvedRequest): void {
  if (!resolved.site.httpsRedirect || request.secure || ACME_CHALLENGE.test(request.target)) return;
  const { method, target, isFromFront } = request;
  const host = canonicalHost(request.host, 80);
  const name = hostName(host);
  // Omit the TLS port after port 80 or a front: both suggest that port 443 leads to the TLS listener.
  const needsPort = host !== name && !isFromFront;
  throw new PresageError('HTTP_INSECURE', undefined, { method, name, needsPort, target });
}

/** Returns the response to the error of `requireHttps`. `tlsPort` is the port of a TLS listener. */
export function redirectToHttps({ data }: PresageError, tlsPort = 443): OwnResponse {
  const { method, name, needsPort, target } = data;
  // After 301, clients would repeat other methods as GET.
  const status = method === 'GET' || method === 'HEAD' ? 301 : 308;
  const location = `https://${name}${needsPort && tlsPort !== 443 ? `:${tlsPort}` : ''}${target}`;
  // Mark the redirect private, or a shared cache that ignores the scheme would create a loop.
  return {
    status,
    fields: [
      ['location', location],
      ['cache-control', 'private'],
    ],
  };
}
