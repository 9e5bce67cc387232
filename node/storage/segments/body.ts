import { MAX_BODY_BYTES } from '../../../protocol/core/ports/entries.ts';
import { compress, decompress } from '../../platform/compression.ts';
import { decryptWhole, encryptWhole } from '../blobs/cipher.ts';
import { COMPRESSED, ENCRYPTED } from './format.ts';

/** Compresses bodies with zstd (RFC 8878) if they shrink, and encrypts them on request. */
export class BodyCodec {
  readonly #secret: Uint8Array;

  /** `secret` is the key under which bodies are encrypted. */
  constructor(secret: Uint8Array) {
    this.#secret = secret;
  }

  encode(body: Uint8Array, isEncrypted: boolean): { readonly encoding: number; readonly bytes: Uint8Array } {
    const compressed = compress(body);
    const bytes = compressed ?? body;
    const encoding = compressed ? COMPRESSED : 0;
    if (!isEncrypted) return { encoding, bytes };
    return { encoding: encoding | ENCRYPTED, bytes: encryptWhole(this.#secret, bytes) };
  }

  /** Throws if the bytes were not made by `encode` with the same secret. */
  decode(encoding: number, stored: Buffer): Uint8Array {
    const bytes = encoding & ENCRYPTED ? decryptWhole(this.#secret, stored) : stored;
    return encoding & COMPRESSED ? decompress(bytes, MAX_BODY_BYTES) : bytes;
  }
}
