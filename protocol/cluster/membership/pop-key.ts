import { createPublicKey, type KeyObject } from 'node:crypto';
import { base58btc } from 'multiformats/bases/base58';
import { BoundedMap } from '../../core/bounded-map.ts';
import { PUBLIC_KEY_BYTES, sign, verify } from '../../core/ed25519.ts';
import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';

/** Ed25519 keys (RFC 8032) and their libp2p peer ids. A peer id contains the public key. */

/** Identity multihash (0x00) of 36 bytes (0x24): protobuf `{ Type: Ed25519 (1), Data: 32 bytes }`. */
const PREFIX = Uint8Array.of(0x00, 0x24, 0x08, 0x01, 0x12, 0x20);
const POP_ID = /^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$/;

/** Decoded public keys, for twice the largest roster. */
const publicKeys = new BoundedMap<PopId, Uint8Array>(1_024);

/** The 32 raw bytes of an Ed25519 public key. `key` may be the private key. */
export function rawPublicKey(key: KeyObject): Uint8Array {
  const { x } = (key.type === 'private' ? createPublicKey(key) : key).export({ format: 'jwk' });
  const raw = Buffer.from(x ?? '', 'base64url');
  if (key.asymmetricKeyType !== 'ed25519' || raw.length !== PUBLIC_KEY_BYTES) {
    throw new PresageError('ADMIT_CERTIFICATE', 'the key is not an Ed25519 key');
  }
  return new Uint8Array(raw);
}

/** The peer id of a key. */
export function popIdOf(key: KeyObject | Uint8Array): PopId {
  const raw = key instanceof Uint8Array ? key : rawPublicKey(key);
  const multihash = new Uint8Array(PREFIX.length + PUBLIC_KEY_BYTES);
  multihash.set(PREFIX);
  multihash.set(raw, PREFIX.length);
  return base58btc.baseEncode(multihash) as PopId;
}

/** The 32 raw bytes of the public key in a peer id. Throws `ADMIT_IDENTITY`. */
export function publicKeyOf(pop: PopId): Uint8Array {
  if (!POP_ID.test(pop)) throw new PresageError('ADMIT_IDENTITY', 'not the peer id of an Ed25519 key');
  const multihash = base58btc.baseDecode(pop);
  if (
    multihash.length !== PREFIX.length + PUBLIC_KEY_BYTES ||
    PREFIX.some((byte, i) => multihash[i] !== byte)
  ) {
    throw new PresageError('ADMIT_IDENTITY', 'not the peer id of an Ed25519 key');
  }
  return multihash.slice(PREFIX.length);
}

/** The bytes to sign: domain, zero byte, body. The zero byte prevents that one domain is a prefix of another. */
export function signedMessage(domain: string, body: Uint8Array): Uint8Array {
  return Buffer.concat([Buffer.from(domain), Uint8Array.of(0), body]);
}

/** Ed25519 signature of `body` under a domain, 64 bytes. */
export function signBody(domain: string, body: Uint8Array, key: KeyObject): Uint8Array {
  return sign(signedMessage(domain, body), key);
}

/** Whether `publicKey` (32 raw bytes) signed `body`. Never throws. */
export function verifyBody(
  domain: string,
  body: Uint8Array,
  signature: Uint8Array,
  publicKey: Uint8Array,
): boolean {
  return verify(signedMessage(domain, body), signature, publicKey);
}

/** Whether a PoP signed `message`, by the public key that its id contains. Never throws. */
export function verifyByPop(pop: PopId, message: Uint8Array, signature: Uint8Array): boolean {
  try {
    const publicKey = publicKeys.getOrInsertComputed(pop, () => publicKeyOf(pop));
    return verify(message, signature, publicKey);
  } catch {
    return false;
  }
}
