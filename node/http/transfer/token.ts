import { createHmac, timingSafeEqual } from 'node:crypto';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';

const LIFETIME_S = 60;
const EXPIRY_BYTES = 4;
const MAC_BYTES = 20;

/** Monotonic time, s, which all threads of the process share. */
const now = (): number => process.hrtime()[0];

/** Issues a token that lets the owner of a certificate fetch one blob. Checking it needs no state but `secret`. */
export function issueToken(secret: Uint8Array, fingerprint: string, content: BlobHash): string {
  const expiry = Buffer.alloc(EXPIRY_BYTES);
  expiry.writeUInt32BE(now() + LIFETIME_S);
  return Buffer.concat([expiry, macOf(secret, fingerprint, content, expiry)]).toString('base64url');
}

/** Throws `TRANSFER_TOKEN`. */
export function checkToken(secret: Uint8Array, fingerprint: string, content: BlobHash, token: string): void {
  const bytes = Buffer.from(token, 'base64url');
  const expiry = bytes.subarray(0, EXPIRY_BYTES);
  const isGenuine =
    bytes.length === EXPIRY_BYTES + MAC_BYTES &&
    timingSafeEqual(bytes.subarray(EXPIRY_BYTES), macOf(secret, fingerprint, content, expiry));
  if (!isGenuine) throw new PresageError('TRANSFER_TOKEN');
  if (expiry.readUInt32BE() < now()) throw new PresageError('TRANSFER_TOKEN', 'the token has expired');
}

const macOf = (secret: Uint8Array, fingerprint: string, content: BlobHash, expiry: Uint8Array): Buffer =>
  createHmac('sha256', secret)
    .update(fingerprint)
    .update(content)
    .update(expiry)
    .digest()
    .subarray(0, MAC_BYTES);
