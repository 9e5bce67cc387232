import { createHash, hash } from 'node:crypto';
import { brotliDecompressSync, gunzipSync } from 'node:zlib';
import { attempt } from '../../../protocol/core/attempt.ts';
import type { OriginResponse } from '../origins/origin.ts';
import { codingOf, type Fields } from '../semantics/fields.ts';
import { namedHashOf } from '../semantics/named-content.ts';

/** Maximum size of content that is decoded for a check, bytes. Registries accept no larger manifest. */
export const DECODED_BYTES_MAX = 4 * 1024 * 1024;
const DECODERS = new Map<string, (body: Buffer, limit: { maxOutputLength: number }) => Buffer>([
  ['gzip', gunzipSync],
  ['br', brotliDecompressSync],
]);

/** Compares a body with the hash in its URL while it arrives. */
export interface HashCheck {
  /** Returns false if this piece completes a wrong body, so that the caller knows before any client has all of it. */
  add(piece: Buffer): boolean;
  /** Returns whether the complete body has the hash, or `undefined` if its coding hides that. */
  end(): boolean | undefined;
}

/** Returns the check for a response, unless its URL names no hash, or its body is not the content itself. */
export function hashCheckOf(key: string, { status, headers, length }: OriginResponse): HashCheck | undefined {
  const named = namedHashOf(key);
  if (!named || status !== 200) return undefined;
  const state = createHash(named.algorithm);
  const isCoded = codingOf(headers) !== 'identity';
  const pieces: Buffer[] = [];
  let received = 0;
  const verify = (): boolean | undefined => {
    // Try the raw bytes, then the decoded ones. A bucket may label a compressed layer with Content-Encoding.
    if (state.copy().digest('hex') === named.hex) return true;
    if (!isCoded) return false;
    const content = received <= DECODED_BYTES_MAX ? decoded(Buffer.concat(pieces), headers) : undefined;
    return content && hasHash(content, key);
  };
  return {
    add(piece) {
      state.update(piece);
      received += piece.length;
      // Keep a copy, because the buffer of a piece is used again once it is written.
      if (isCoded && received <= DECODED_BYTES_MAX) pieces.push(Buffer.from(piece));
      return received !== length || isCoded || verify() === true;
    },
    end: verify,
  };
}

/** Whether these bytes are the content that a key names. */
export function hasHash(content: Buffer, key: string): boolean {
  const named = namedHashOf(key);
  return named !== undefined && hash(named.algorithm, content) === named.hex;
}

/** Undoes Content-Encoding. Returns `undefined` if the coding is unknown or broken, or the content too large. */
export function decoded(body: Buffer, headers: Fields): Buffer | undefined {
  const coding = codingOf(headers);
  return attempt(() =>
    coding === 'identity' ? body : DECODERS.get(coding)?.(body, { maxOutputLength: DECODED_BYTES_MAX }),
  );
}
