import { pipeline, type Transform } from 'node:stream';
import { constants, createBrotliDecompress, createUnzip, createZstdDecompress } from 'node:zlib';
import { PresageError } from '../../../protocol/core/errors.ts';

/** Maximum number of bytes that are read from a body, both before and after decompression. */
export const TEXT_BYTES_MAX = 1024 * 1024;
const TEXT_PIECE_BYTES = 8 * 1024;
/** An application and its web server may both compress. */
const CODINGS_MAX = 2;

export type Body = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

const DECODERS = new Map<string, () => Transform>([
  ['gzip', createUnzip],
  ['deflate', createUnzip],
  ['br', createBrotliDecompress],
  // RFC 9659 limits the window to 8 MiB.
  ['zstd', () => createZstdDecompress({ params: { [constants.ZSTD_d_windowLogMax]: 23 } })],
]);

/** Decompresses the start of a body and decodes it as UTF-8. Throws if the coding is unknown or the data is corrupt. */
export async function readText(body: Body, coding = 'identity'): Promise<{ text: string; isWhole: boolean }> {
  const pieces: Uint8Array[] = [];
  for await (const piece of limited(decompressed(limited(body), coding))) pieces.push(piece);
  const bytes = Buffer.concat(pieces);
  return { text: new TextDecoder().decode(bytes), isWhole: bytes.length < TEXT_BYTES_MAX };
}

/** Like `readText`, but yields the text as it arrives. */
export async function* textPieces(body: Body, coding: string): AsyncGenerator<string> {
  const decoder = new TextDecoder();
  for await (const piece of limited(decompressed(limited(body), coding)))
    for (let at = 0; at < piece.length; at += TEXT_PIECE_BYTES)
      yield decoder.decode(piece.subarray(at, at + TEXT_PIECE_BYTES), { stream: true });
}

/** Returns a decoder for each coding in a value of Content-Encoding, if all are known. */
export function decodersOf(codings: string): (() => Transform)[] | undefined {
  const decoders = codings.split(',').map((coding) => DECODERS.get(coding.trim().toLowerCase()));
  return decoders.length <= CODINGS_MAX && decoders.every((one) => one !== undefined) ? decoders : undefined;
}

/** Undoes the codings in a value of Content-Encoding. Throws if one is unknown. */
export function decompressed(body: Body, codings: string): Body {
  if (codings.toLowerCase() === 'identity') return body;
  const decoders = decodersOf(codings);
  if (!decoders) throw new PresageError('INPUT_MALFORMED', 'unknown content coding');
  // Ignore errors in the callback, because the reader of the returned stream receives them all.
  return decoders.reduceRight<Body>((coded, decoder) => pipeline(coded, decoder(), () => undefined), body);
}

async function* limited(body: Body): AsyncGenerator<Uint8Array> {
  let left = TEXT_BYTES_MAX;
  for await (const piece of body) {
    yield piece.subarray(0, left);
    left -= piece.length;
    if (left <= 0) return;
  }
}
