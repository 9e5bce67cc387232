import { createPrivateKey } from 'node:crypto';
import { PresageError } from '../../protocol/core/errors.ts';
import type { SigningKey } from '../../protocol/sites/access-key.ts';
import { canonicalHost, canonicalTarget, VERBATIM } from '../../protocol/sites/key.ts';
import { signatureQuery } from '../../protocol/sites/signed-url.ts';

export interface SignUrlOptions {
  /** Id and secret of an access key, as `presage sign --show-key --json` prints them: hex, or PEM for Ed25519. */
  readonly key: string;
  readonly secret: string;
  readonly expires: Date;
  /** Gives access to all URLs below this path, which must end in a slash. */
  readonly prefix?: string;
}

/**
 * Signs a URL of a private site, without a daemon. It does not know the site's rules, so without `prefix`, the URL must
 * have only the parameters of its cache key, in their order there. Throws `RPC_PARAMS` or `HTTP_MALFORMED`.
 */
export function signUrl(url: string | URL, { key, secret, expires, prefix }: SignUrlOptions): string {
  const parsed = URL.parse(String(url));
  if (!parsed || !/^https?:$/.test(parsed.protocol)) throw wrong('url: expected an http or https URL');
  if (!/^[\w.-]+$/.test(key ?? '')) throw wrong('key: expected the id of an access key');
  const seconds = Math.floor(Number(expires) / 1000);
  if (!(seconds > Date.now() / 1000 && seconds < 1e11)) throw wrong('expires: expected a Date in the future');
  const host = canonicalHost(parsed.host, parsed.protocol === 'https:' ? 443 : 80);
  const { path } = canonicalTarget(host, parsed.pathname + parsed.search, VERBATIM);
  const scope =
    prefix === undefined
      ? { path }
      : { prefix: canonicalTarget(host, new URL(prefix, parsed).pathname, VERBATIM).path };
  if (scope.prefix !== undefined && !(scope.prefix.endsWith('/') && path.startsWith(scope.prefix)))
    throw wrong(`prefix: expected a path above ${path} that ends in /`);
  const query = signatureQuery(signingKey(key, secret), host, scope, seconds);
  return `${parsed.protocol}//${host}${path}${path.includes('?') ? '&' : '?'}${query}${parsed.hash}`;
}

function signingKey(id: string, secret: string): SigningKey {
  if (/^(?:[\da-f]{2})+\s*$/i.test(secret)) return { id, secret: Buffer.from(secret.trim(), 'hex') };
  try {
    const privateKey = createPrivateKey(secret);
    if (privateKey.asymmetricKeyType === 'ed25519') return { id, privateKey };
  } catch {
    // OpenSSL's message would not help.
  }
  throw wrong('secret: expected hex, or an Ed25519 private key as PEM');
}

const wrong = (message: string): PresageError => new PresageError('RPC_PARAMS', message);
