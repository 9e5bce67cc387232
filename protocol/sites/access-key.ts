import { createHmac, hash, type KeyObject, timingSafeEqual } from 'node:crypto';
import type { AccessKey, SharedAccessKey } from '../cluster/charter/charter.ts';
import { BoundedMap } from '../core/bounded-map.ts';
import { SIGNATURE_BYTES, sign, verify } from '../core/ed25519.ts';

/** Number of valid Ed25519 signatures that are remembered. A player repeats its signature with every segment. */
const VERIFIED_MAX = 16_384;
const verified = new BoundedMap<string, true>(VERIFIED_MAX);

/** A key that creates access to a private site. */
export type SigningKey = SharedAccessKey | { readonly id: string; readonly privateKey: KeyObject };

/** Name of a key's algorithm in tokens (RFC 7518, RFC 8037). */
export const algorithmOf = (key: AccessKey | SigningKey): 'HS256' | 'EdDSA' =>
  'secret' in key ? 'HS256' : 'EdDSA';

/** Returns the HMAC-SHA-256 or the Ed25519 signature of a text. */
export const signText = (key: SigningKey, text: string): Buffer =>
  'secret' in key
    ? createHmac('sha256', key.secret).update(text).digest()
    : Buffer.from(sign(Buffer.from(text), key.privateKey));

export function isSignedBy(key: AccessKey, text: string, signature: Buffer): boolean {
  if ('secret' in key) {
    const expected = signText(key, text);
    return signature.length === expected.length && timingSafeEqual(expected, signature);
  }
  if (signature.length !== SIGNATURE_BYTES) return false;
  const message = Buffer.from(text);
  const id = hash('sha256', Buffer.concat([key.publicKey, signature, message]));
  if (verified.has(id)) return true;
  if (!verify(message, signature, key.publicKey)) return false;
  verified.set(id, true);
  return true;
}
