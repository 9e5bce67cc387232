import {
  createCipheriv,
  createDecipheriv,
  createPrivateKey,
  createPublicKey,
  diffieHellman,
  hkdfSync,
  type KeyObject,
} from 'node:crypto';
import * as v from 'valibot';
import { coded } from '../../core/errors.ts';
import { messageCodec } from '../../core/wire/codec.ts';
import { orUndefined, record } from '../../core/wire/fields.ts';
import type { Value } from '../../core/wire/packing.ts';
import { bytes } from '../../core/wire/schemas.ts';
import { CHARTER_BYTES } from '../charter/document.ts';
import { CERTIFICATE_BYTES } from '../membership/certificate.ts';
import { openDocument, signDocument } from '../membership/envelope.ts';
import { FOUNDERS_BYTES } from '../membership/founders.ts';
import { REVOCATION_BYTES } from '../membership/revocation.ts';
import type { Invitation, Token } from './invitation.ts';

const grantRow = record({
  certificate: bytes(CERTIFICATE_BYTES),
  charter: bytes(CHARTER_BYTES),
  founders: bytes(FOUNDERS_BYTES),
  revocations: orUndefined(bytes(REVOCATION_BYTES)),
});
/**
 * The operator's response to a request: the signed documents of a PoP. It is encrypted for that PoP (X25519, HKDF,
 * AES-GCM), because the charter contains secrets. It is signed as a whole, so that no relay can substitute an older
 * charter or omit the revocations.
 */
export type Grant = Value<typeof grantRow>;

export const DOCUMENTS = messageCodec('grant', grantRow);
export const GRANT_BYTES = DOCUMENTS.maxBytes + 256;

/** `[sender's public key, ciphertext, authentication tag]` */
const KIND = {
  domain: 'presage/grant/1',
  maxBytes: GRANT_BYTES,
  code: 'JOIN_REQUEST',
  depth: 1,
  elements: 4,
  schema: v.strictTuple([bytes(32, 32), bytes(DOCUMENTS.maxBytes), bytes(16, 16)]),
} as const;
const CIPHER = 'aes-256-gcm';
/** A constant nonce is safe, because each key encrypts one message. */
const NONCE = new Uint8Array(12);
/** PKCS #8 encoding of an X25519 private key, without its 32 bytes (RFC 8410 §7). */
const X25519_PKCS8 = Buffer.from('302e020100300506032b656e04220420', 'hex');

/** Returns the public key for which the grants of a PoP are encrypted, 32 raw bytes. */
export const recipientKeyOf = (popKey: KeyObject): Uint8Array => rawOf(decryptionKeyOf(popKey));

/** Encrypts and signs a grant. `ephemeral` must be a new X25519 private key. */
export function signGrant(
  grant: Grant,
  request: { readonly invitation: Invitation; readonly recipientKey: Uint8Array },
  keys: { readonly operator: KeyObject; readonly ephemeral: KeyObject },
): Uint8Array {
  const cipher = createCipheriv(
    CIPHER,
    sharedKey(keys.ephemeral, request.recipientKey, request.invitation),
    NONCE,
  );
  const encrypted = Buffer.concat([cipher.update(DOCUMENTS.encode(grant)), cipher.final()]);
  return signDocument(KIND, [rawOf(keys.ephemeral), encrypted, cipher.getAuthTag()], keys.operator);
}

/** Verifies and decrypts a grant. Throws `JOIN_REQUEST` unless the operator signed it for this key and token. */
export function openGrant(signed: Uint8Array, popKey: KeyObject, { trust, invitation }: Token): Grant {
  const [sender, encrypted, tag] = openDocument(KIND, signed, trust.operatorKey);
  try {
    const key = sharedKey(decryptionKeyOf(popKey), sender, invitation);
    const cipher = createDecipheriv(CIPHER, key, NONCE).setAuthTag(tag);
    return DOCUMENTS.decode(Buffer.concat([cipher.update(encrypted), cipher.final()]));
  } catch (error) {
    throw coded(error, KIND.code);
  }
}

/** Derives the key instead of generating it, so that an interrupted `presage join` can continue. */
function decryptionKeyOf(popKey: KeyObject): KeyObject {
  const secret = derive(popKey.export({ format: 'der', type: 'pkcs8' }), 'recipient');
  return createPrivateKey({ key: Buffer.concat([X25519_PKCS8, secret]), format: 'der', type: 'pkcs8' });
}

function sharedKey(privateKey: KeyObject, other: Uint8Array, { id }: Invitation): Buffer {
  const x = Buffer.from(other).toString('base64url');
  const publicKey = createPublicKey({ key: { kty: 'OKP', crv: 'X25519', x }, format: 'jwk' });
  return derive(diffieHellman({ privateKey, publicKey }), id);
}

const derive = (secret: Uint8Array, purpose: string): Buffer =>
  Buffer.from(hkdfSync('sha256', secret, KIND.domain, purpose, 32));

const rawOf = (key: KeyObject): Uint8Array =>
  createPublicKey(key).export({ format: 'der', type: 'spki' }).subarray(-32);
