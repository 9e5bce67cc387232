import type { AccessKey } from '../cluster/charter/charter.ts';
import { attempt } from '../core/attempt.ts';
import { isSignedBy, type SigningKey, signText } from './access-key.ts';

/** Names of the query parameters of a signed URL. They are not part of the resource's key. */
export const EXPIRES = 'presage-expires';
export const KEY = 'presage-key';
export const PREFIX = 'presage-prefix';
export const SIGNATURE = 'presage-signature';
export const OWN_PARAMETERS: ReadonlySet<string> = new Set([EXPIRES, KEY, PREFIX, SIGNATURE]);

/** The scope of a signature: one resource (path and query), or all resources under a path that ends in `/`. */
export type Scope = { readonly path: string } | { readonly prefix: string };

/** The signature parameters of a request, not verified. */
export interface SignatureClaim {
  readonly keyId: string;
  /** Unix seconds. */
  readonly expires: number;
  readonly prefix: string | undefined;
  readonly signature: Buffer;
}

/** Host, scope, expiry and key id in canonical form. The text is the same for GET, HEAD and all equivalent URLs. */
function signedText(keyId: string, host: string, scope: Scope, expires: number): string {
  const covered = 'prefix' in scope ? `^${scope.prefix}` : `=${scope.path}`;
  return `presage-url/1\n${host}\n${covered}\n${expires}\n${keyId}`;
}

/** The query parameters that sign a resource or a prefix until `expires`, Unix seconds. */
export function signatureQuery(key: SigningKey, host: string, scope: Scope, expires: number): string {
  const signature = signText(key, signedText(key.id, host, scope, expires)).toString('base64url');
  const prefix =
    'prefix' in scope ? `${PREFIX}=${encodeURIComponent(scope.prefix).replaceAll('%2F', '/')}&` : '';
  return `${prefix}${EXPIRES}=${expires}&${KEY}=${key.id}&${SIGNATURE}=${signature}`;
}

/**
 * The signature parameters of a request target: `undefined` if it has none, `'malformed'` if they are incomplete,
 * repeated or unreadable.
 */
export function signatureClaim(target: string): SignatureClaim | 'malformed' | undefined {
  const mark = target.indexOf('?');
  if (mark < 0 || !MENTIONED.test(target)) return undefined;
  const found = new Map<string, string>();
  for (const part of target.slice(mark + 1).split('&')) {
    const equals = part.indexOf('=');
    const name = (equals < 0 ? part : part.slice(0, equals)).toLowerCase();
    if (!OWN_PARAMETERS.has(name)) continue;
    if (found.has(name)) return 'malformed';
    found.set(name, equals < 0 ? '' : part.slice(equals + 1));
  }
  if (found.size === 0) return undefined;
  const [expires, keyId, signature] = [found.get(EXPIRES), found.get(KEY), found.get(SIGNATURE)];
  const prefix = decoded(found.get(PREFIX));
  if (expires === undefined || !/^\d{1,11}$/.test(expires)) return 'malformed';
  if (keyId === undefined || signature === undefined || !/^([\w-]{43}){1,2}$/.test(signature))
    return 'malformed';
  // `/private` would also match `/private-other`, so a prefix must end with a slash.
  if (found.has(PREFIX) && (prefix === undefined || !/^\/(.*\/)?$/.test(prefix))) return 'malformed';
  return { keyId, expires: Number(expires), prefix, signature: Buffer.from(signature, 'base64url') };
}
const MENTIONED = /presage-/i;

function decoded(text: string | undefined): string | undefined {
  if (text === undefined) return undefined;
  return attempt(() => decodeURIComponent(text));
}

/** Why a signature is rejected. */
export type SignatureFault = 'unknown-key' | 'mismatch' | 'expired' | 'outside';

/**
 * Checks whether a signature gives access to a resource. Returns undefined if it does. `path` is the canonical path
 * with its query. The signature is compared first and in constant time, so that the response time reveals nothing.
 */
export function checkSignature(
  claim: SignatureClaim,
  keys: readonly AccessKey[],
  host: string,
  path: string,
  nowSeconds: number,
): SignatureFault | undefined {
  const key = keys.find(({ id }) => id === claim.keyId);
  if (!key) return 'unknown-key';
  const { prefix, expires } = claim;
  const text = signedText(key.id, host, prefix === undefined ? { path } : { prefix }, expires);
  if (!isSignedBy(key, text, claim.signature)) return 'mismatch';
  if (nowSeconds >= expires) return 'expired';
  return prefix === undefined || path.startsWith(prefix) ? undefined : 'outside';
}
