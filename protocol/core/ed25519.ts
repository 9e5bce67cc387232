import type { KeyObject } from 'node:crypto';
import sodium from 'sodium-native';

// Ed25519 signatures (RFC 8032). They use libsodium, which needs half the time of `node:crypto`.

export const PUBLIC_KEY_BYTES = 32;
export const SIGNATURE_BYTES = 64;

/** Private keys in libsodium's format: the seed, followed by the public key. */
const secretKeys = new WeakMap<KeyObject, Buffer>();

export function sign(message: Uint8Array, privateKey: KeyObject): Uint8Array {
  const signature = Buffer.alloc(SIGNATURE_BYTES);
  sodium.crypto_sign_detached(signature, Buffer.from(message), secretKeyOf(privateKey));
  return new Uint8Array(signature);
}

/** Returns false for a malformed signature or key, and never throws. */
export const verify = (message: Uint8Array, signature: Uint8Array, publicKey: Uint8Array): boolean =>
  signature.length === SIGNATURE_BYTES &&
  publicKey.length === PUBLIC_KEY_BYTES &&
  sodium.crypto_sign_verify_detached(Buffer.from(signature), Buffer.from(message), Buffer.from(publicKey));

function secretKeyOf(privateKey: KeyObject): Buffer {
  const known = secretKeys.get(privateKey);
  if (known) return known;
  const { crv, d: seed, x: publicKey } = privateKey.export({ format: 'jwk' });
  if (crv !== 'Ed25519' || !seed || !publicKey) throw new TypeError('expected a private Ed25519 key');
  // Unlike `from` and `concat`, `alloc` keeps the key out of Node's shared buffer pool.
  const secretKey = Buffer.alloc(sodium.crypto_sign_SECRETKEYBYTES);
  const seedBytes = secretKey.write(seed, 'base64url');
  secretKey.write(publicKey, seedBytes, 'base64url');
  secretKeys.set(privateKey, secretKey);
  return secretKey;
}
