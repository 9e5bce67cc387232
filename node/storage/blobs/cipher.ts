import { createCipheriv, createDecipheriv, hkdfSync, randomBytes } from 'node:crypto';
import { PresageError } from '../../../protocol/core/errors.ts';

/** Size of the AES-GCM authentication tag that follows each encrypted chunk. */
export const TAG_BYTES = 16;
/** Size of the salt in a file's header. */
export const SALT_BYTES = 16;
const NONCE_BYTES = 12;

/** Encrypts one chunk piece by piece. Both methods return its next bytes. */
export interface Sealing {
  add(plain: Uint8Array): Buffer;
  end(): Buffer[];
}

/**
 * Encrypts the chunks of one file with AES-256-GCM (NIST SP 800-38D). HKDF-SHA-256 (RFC 5869) derives the file's key
 * from the store's key and a random salt. The nonce is the chunk index. That is safe because no two files share a key,
 * and a rewritten chunk has the same hash and so the same bytes.
 */
export class ChunkCipher {
  readonly salt: Buffer;
  readonly #key: Buffer;

  constructor(storeKey: Uint8Array, salt: Buffer = randomBytes(SALT_BYTES)) {
    this.salt = salt;
    this.#key = Buffer.from(hkdfSync('sha256', storeKey, salt, 'presage/blob-file/1', 32));
  }

  /** The encrypted chunk, `TAG_BYTES` longer than the plain one. */
  encrypt(index: number, plain: Uint8Array): Buffer {
    const sealing = this.begin(index);
    return Buffer.concat([sealing.add(plain), ...sealing.end()]);
  }

  begin(index: number): Sealing {
    const cipher = createCipheriv('aes-256-gcm', this.#key, nonce(index), { authTagLength: TAG_BYTES });
    return { add: (plain) => cipher.update(plain), end: () => [cipher.final(), cipher.getAuthTag()] };
  }

  /** Throws `CONTENT_MISMATCH` if the chunk is damaged or was encrypted with another key or index. */
  decrypt(index: number, encrypted: Buffer): Buffer {
    const end = encrypted.length - TAG_BYTES;
    try {
      const cipher = createDecipheriv('aes-256-gcm', this.#key, nonce(index), { authTagLength: TAG_BYTES });
      cipher.setAuthTag(encrypted.subarray(end));
      const plain = Buffer.allocUnsafeSlow(end);
      cipher.update(encrypted.subarray(0, end)).copy(plain);
      cipher.final();
      return plain;
    } catch (error) {
      throw new PresageError('CONTENT_MISMATCH', 'a chunk cannot be decrypted', {}, error);
    }
  }
}

/** Encrypts a short value as a file of one chunk, which follows its salt. */
export function encryptWhole(storeKey: Uint8Array, plain: Uint8Array): Buffer {
  const cipher = new ChunkCipher(storeKey);
  return Buffer.concat([cipher.salt, cipher.encrypt(0, plain)]);
}

export const decryptWhole = (storeKey: Uint8Array, stored: Buffer): Buffer =>
  new ChunkCipher(storeKey, stored.subarray(0, SALT_BYTES)).decrypt(0, stored.subarray(SALT_BYTES));

function nonce(index: number): Buffer {
  const bytes = Buffer.alloc(NONCE_BYTES);
  bytes.writeUInt32BE(index, NONCE_BYTES - 4);
  return bytes;
}
