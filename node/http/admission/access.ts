import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { OwnAudience } from '../../../protocol/sites/audience.ts';
import { checkSignature, type SignatureFault, signatureClaim } from '../../../protocol/sites/signed-url.ts';
import { checkToken, type TokenFault } from '../../../protocol/sites/token.ts';
import type { ResolvedRequest } from './request.ts';

/** Methods that a private site allows. A signed URL grants only read access. */
const METHODS = new Set(['GET', 'HEAD']);

const SIGNATURE_FAULTS: Record<SignatureFault, string> = {
  'unknown-key': 'the URL is signed with an unknown key',
  mismatch: 'the signature does not match the URL',
  expired: 'the signed URL has expired',
  outside: 'the signature covers another path',
};
const TOKEN_FAULTS: Record<Exclude<TokenFault, 'outside'>, string> = {
  malformed: 'the token is malformed',
  'unknown-key': 'the token is signed with an unknown key',
  mismatch: 'the signature of the token is invalid',
  expired: 'the token has expired or is not valid yet',
  audience: 'the token is for another site',
};

/**
 * Checks access to a private site. Throws `HTTP_FORBIDDEN` with the status and header for the response: 421 if this PoP
 * may not store the site, 405 for methods other than GET and HEAD, 401 without credentials or with an invalid token
 * (RFC 6750 §3), 403 with an invalid signature or a token for other paths.
 *
 * A valid token is removed from the request. It never reaches the origin or the cache, so RFC 9111 §3.5 does not apply.
 *
 * @param now real Unix ms
 */
export function admitPrivate(
  { request, resolved }: ResolvedRequest,
  audience: Pick<OwnAudience, 'allowsSelf'>,
  now: number,
): void {
  const { site, key } = resolved;
  if (!audience.allowsSelf(site)) deny(421, 'this PoP may not store the site');
  if (!METHODS.has(request.method)) deny(405, 'a private site allows only GET and HEAD', 'allow: GET, HEAD');
  const seconds = now / 1000;
  const keys = site.accessKeys ?? [];
  const claim = signatureClaim(request.target);
  const token = bearerToken(request.lines('authorization'));
  if (claim !== undefined && claim !== 'malformed') {
    const host = key.slice(0, key.indexOf('/'));
    const fault = checkSignature(claim, keys, host, resolved.path, seconds);
    if (fault === undefined) return;
    if (token === undefined) deny(403, SIGNATURE_FAULTS[fault]);
  } else if (claim === 'malformed' && token === undefined) {
    deny(403, 'the signature parameters of the URL are incomplete or malformed');
  }
  if (token === undefined) deny(401, 'a signed URL or a bearer token is needed', challenge(site));
  const fault = checkToken(token, keys, site.id, resolved.path, seconds);
  if (fault === 'outside')
    deny(403, 'the token does not cover this path', challenge(site, 'insufficient_scope'));
  if (fault !== undefined) deny(401, TOKEN_FAULTS[fault], challenge(site, 'invalid_token'));
  request.consumeAuthorization();
}

/** Returns the bearer token (RFC 6750 §2.1). Several Authorization lines are ambiguous and count as none. */
function bearerToken([line, second]: readonly string[]): string | undefined {
  return line && second === undefined ? /^Bearer +([\w.~+/-]+=*)$/i.exec(line)?.[1] : undefined;
}

const challenge = (site: Site, error?: string): string =>
  `www-authenticate: Bearer realm="${site.id}"${error === undefined ? '' : `, error="${error}"`}`;

function deny(status: number, reason: string, field?: string): never {
  throw new PresageError('HTTP_FORBIDDEN', reason, { status, ...(field !== undefined && { field }) });
}
