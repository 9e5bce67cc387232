import type { Transform } from 'node:stream';
import { finished } from 'node:stream/promises';
import { constants, createBrotliCompress, createGzip, createZstdCompress } from 'node:zlib';
import type { Body } from '../formats/text.ts';
import type { Coding } from '../semantics/codings.ts';

const {
  BROTLI_PARAM_QUALITY,
  BROTLI_PARAM_LGWIN,
  BROTLI_PARAM_SIZE_HINT,
  ZSTD_c_compressionLevel,
  ZSTD_c_windowLog,
} = constants;

/**
 * Encoders, which work in the thread pool. One for a stream serves a single client, so it is fast and has a small window,
 * and it flushes each piece. The highest levels would take a hundred times as long, for a tenth of the bytes.
 */
export const ENCODERS: Readonly<
  Record<Coding, { stored(size: number | undefined): Transform; stream(): Transform }>
> = {
  br: {
    stored: (size = 0) =>
      createBrotliCompress({ params: { [BROTLI_PARAM_QUALITY]: 6, [BROTLI_PARAM_SIZE_HINT]: size } }),
    stream: () =>
      createBrotliCompress({
        params: { [BROTLI_PARAM_QUALITY]: 5, [BROTLI_PARAM_LGWIN]: 18 },
        flush: constants.BROTLI_OPERATION_FLUSH,
      }),
  },
  zstd: {
    // Browsers refuse windows above 8 MiB (RFC 9659). Without the size, the encoder clears tables for the whole window.
    stored: (pledgedSrcSize) =>
      createZstdCompress({
        pledgedSrcSize,
        params: { [ZSTD_c_compressionLevel]: 9, [ZSTD_c_windowLog]: 21 },
      }),
    stream: () =>
      createZstdCompress({
        params: { [ZSTD_c_compressionLevel]: 3, [ZSTD_c_windowLog]: 18 },
        flush: constants.ZSTD_e_flush,
      }),
  },
  gzip: {
    stored: () => createGzip({ level: 9 }),
    stream: () => createGzip({ level: 4, flush: constants.Z_SYNC_FLUSH }),
  },
};

/** Yields what an encoder makes of a body, piece by piece. Throws the error of the body. */
export async function* encodedPieces(encoder: Transform, body: Body): AsyncGenerator<Uint8Array> {
  const output: Uint8Array[] = [];
  encoder.on('data', (piece) => output.push(piece));
  const ended = finished(encoder);
  ended.catch(() => undefined);
  try {
    for await (const piece of body) {
      // Also wait for `ended`, because an encoder that fails never calls back.
      await Promise.race([new Promise((resolve) => encoder.write(piece, resolve)), ended]);
      yield* output.splice(0);
    }
    encoder.end();
    await ended;
    yield* output;
  } finally {
    encoder.destroy();
  }
}
