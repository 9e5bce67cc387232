import { pipeline } from 'node:stream/promises';
import { createGunzip, createZstdDecompress } from 'node:zlib';
import { PresageError } from '../../../protocol/core/errors.ts';
import { peek } from '../../platform/peek.ts';

const MAGIC_BYTES = 4;
const GZIP = '1f8b';
/** The start of a zstd frame, or of a skippable one (RFC 8878), in Latin-1. */
// biome-ignore lint/suspicious/noControlCharactersInRegex: a magic number is binary
const ZSTD_FRAME = /\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18/g;
/** The first bytes of other archives, and the command that unpacks each. */
const UNPACKERS = new Map([
  ['fd377a58', 'unxz'],
  ['425a6839', 'bunzip2'],
  ['504b0304', 'unzip'],
]);

/** Decompresses gzip and zstd. Throws `INPUT_MALFORMED` for other archives, and yields any other stream unchanged. */
export async function* decompressed(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const { head, whole } = await peek(pieces, ({ length }) => length >= MAGIC_BYTES);
  const signature = head.toString('hex', 0, MAGIC_BYTES);
  const unpacker = UNPACKERS.get(signature);
  if (unpacker)
    throw new PresageError('INPUT_MALFORMED', `only gzip and zstd are unpacked: run ${unpacker} first`);
  const isZstd = head.toString('latin1', 0, MAGIC_BYTES).search(ZSTD_FRAME) === 0;
  if (!isZstd && !signature.startsWith(GZIP)) return yield* whole;
  const decoder = isZstd ? createZstdDecompress() : createGunzip();
  const fed = pipeline(isZstd ? splitAtFrames(whole) : whole, decoder);
  try {
    yield* decoder as AsyncIterable<Uint8Array>;
    await fed;
  } finally {
    decoder.destroy();
    await fed.catch(() => undefined);
  }
}

/** Starts a piece wherever a frame may start. Node's decoder silently stops at a frame that ends inside a piece. */
async function* splitAtFrames(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let rest = Buffer.alloc(0);
  for await (const piece of pieces) {
    const bytes = Buffer.concat([rest, piece]);
    const starts = Array.from(bytes.toString('latin1').matchAll(ZSTD_FRAME), ({ index }) => index);
    let from = 0;
    // The last bytes may be a part of the next magic number.
    for (const to of [...starts, Math.max(0, bytes.length - MAGIC_BYTES + 1)]) {
      if (to > from) yield bytes.subarray(from, to);
      from = to;
    }
    rest = bytes.subarray(from);
  }
  yield rest;
}
