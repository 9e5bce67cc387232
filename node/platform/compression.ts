import { constants, zstdCompressSync, zstdDecompressSync } from 'node:zlib';
import { coded } from '../../protocol/core/errors.ts';

/** Minimum size of a body to compress, bytes. Shorter bodies would save almost nothing. */
const COMPRESSIBLE_MIN = 1_024;
/** Part of a longer body that is compressed to find out whether the whole will shrink, bytes. */
const SAMPLE_BYTES = 4_096;
/** Maximum ratio of compressed to original size. A smaller saving does not justify the time to decompress. */
const SHRUNK_SHARE = 7 / 8;
/** A body counts as already compressed if its middle `PROBE_BYTES` have more than `PROBE_DIFFERENT` values. */
export const PROBE_BYTES = 512;
const PROBE_DIFFERENT = 200;
/** Level 1 compresses about 500 MB/s. */
const LEVEL = { params: { [constants.ZSTD_c_compressionLevel]: 1 } };

/** Compresses with zstd (RFC 8878). Returns undefined if the body does not shrink enough. */
export function compress(body: Uint8Array): Buffer | undefined {
  if (body.length < COMPRESSIBLE_MIN || isDense(body)) return undefined;
  if (body.length > 2 * SAMPLE_BYTES && !compress(body.subarray(0, SAMPLE_BYTES))) return undefined;
  const compressed = zstdCompressSync(body, LEVEL);
  return compressed.length <= SHRUNK_SHARE * body.length ? compressed : undefined;
}

/** Throws `CONTENT_MISMATCH` if the bytes are damaged or expand beyond `maxBytes`. */
export function decompress(bytes: Uint8Array, maxBytes: number): Buffer {
  try {
    return zstdDecompressSync(bytes, { maxOutputLength: maxBytes });
  } catch (error) {
    throw coded(error, 'CONTENT_MISMATCH');
  }
}

/** Whether a body looks already compressed. This test is 50 times faster than trying to compress it. */
export function isDense(body: Uint8Array): boolean {
  const seen = new Uint8Array(256);
  const start = (body.length - PROBE_BYTES) >> 1;
  let different = 0;
  for (const byte of body.subarray(start, start + PROBE_BYTES)) {
    if (seen[byte] === 0) different += 1;
    seen[byte] = 1;
  }
  return different > PROBE_DIFFERENT;
}
