import { createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import xz from 'xz-decompress';
import { malformed } from './listing.ts';

const MAGIC = Buffer.from('fd377a585a00', 'hex');
/** Types of the check after each block. */
const NO_CHECK = 0;
const SHA256 = 10;
/** Maximum number of streams and blocks, each of which starts the decoder again. */
const PARTS_MAX = 4_096;

/**
 * Unpacks an xz file. The library refuses SHA-256 as a check, and stops in silence after the first of several streams.
 * So this reads the container, and hands it each block as a stream of its own.
 */
export async function* unpackedXz(body: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const input = new Input(body);
  let parts = 0;
  const count = () => {
    if (++parts > PARTS_MAX) throw malformed(`it has more than ${PARTS_MAX} xz blocks`);
  };
  try {
    for (; (await input.peek()) !== undefined; count()) {
      // Streams may be padded.
      if ((await input.peek()) === 0) {
        await input.take(4);
        continue;
      }
      const header = await input.take(12);
      if (!header.subarray(0, MAGIC.length).equals(MAGIC)) throw corrupt();
      const sizes: number[] = [];
      for (; (await input.peek()) !== 0; count()) yield* unpackedBlock(input, header.readUInt8(7), sizes);
      const end = endOfStream(header.readUInt8(7), sizes);
      if (!end.equals(await input.take(end.length))) throw corrupt();
    }
  } finally {
    await input.close();
  }
}

/** Adds the packed and the unpacked size of the block to `sizes`. */
async function* unpackedBlock(input: Input, check: number, sizes: number[]): AsyncGenerator<Uint8Array> {
  const digest = check === SHA256 ? createHash('sha256') : undefined;
  const passedCheck = digest ? NO_CHECK : check;
  let stated: Buffer | undefined;

  async function* asStream(): AsyncGenerator<Uint8Array> {
    const header = await input.take(4 * (((await input.peek()) ?? 0) + 1));
    yield Buffer.concat([MAGIC, withCrc(Buffer.of(0, passedCheck)), header]);
    let [packed, unpacked] = [header.length + 1, 0];
    // Only the chunks of LZMA2 tell where the block ends.
    for (let control = await input.peek(); control; control = await input.peek()) {
      const isPacked = control >= 0x80;
      const head = await input.take(control >= 0xc0 ? 6 : isPacked ? 5 : 3);
      const data = await input.take(head.readUInt16BE(isPacked ? 3 : 1) + 1);
      packed += head.length + data.length;
      unpacked += (isPacked ? (control & 0x1f) << 16 : 0) + head.readUInt16BE(1) + 1;
      yield Buffer.concat([head, data]);
    }
    const end = await input.take(1 + (-packed & 3));
    stated = await input.take(check === NO_CHECK ? 0 : 4 << Math.floor(((check & 15) - 1) / 3));
    sizes.push(packed + stated.length, unpacked);
    const passed = digest ? Buffer.alloc(0) : stated;
    yield Buffer.concat([end, passed, endOfStream(passedCheck, [packed + passed.length, unpacked])]);
  }

  for await (const piece of new xz.XzReadableStream(ReadableStream.from(asStream()))) {
    digest?.update(piece);
    yield piece;
  }
  if (digest && !stated?.equals(digest.digest())) throw corrupt();
}

/** Returns the index and the footer of a stream, given two sizes for each of its blocks. */
function endOfStream(check: number, sizes: readonly number[]): Buffer {
  const records = Buffer.from([0, sizes.length / 2, ...sizes].flatMap(varint));
  const index = withCrc(Buffer.concat([records, Buffer.alloc(-records.length & 3)]));
  const footer = Buffer.concat([uint32(index.length / 4 - 1), Buffer.of(0, check)]);
  return Buffer.concat([index, uint32(crc32(footer)), footer, Buffer.from('YZ')]);
}

const varint = (value: number): number[] =>
  value < 128 ? [value] : [128 + (value % 128), ...varint(Math.floor(value / 128))];
const uint32 = (value: number): Buffer => Buffer.of(value, value >>> 8, value >>> 16, value >>> 24);
const withCrc = (bytes: Buffer): Buffer => Buffer.concat([bytes, uint32(crc32(bytes))]);
const corrupt = () => malformed('its xz data is corrupt');

/** Reads a body in pieces of given lengths. */
class Input {
  readonly #pieces: AsyncIterator<Uint8Array>;
  #rest: Buffer = Buffer.alloc(0);

  constructor(body: AsyncIterable<Uint8Array>) {
    this.#pieces = body[Symbol.asyncIterator]();
  }

  /** Returns the next byte, or undefined at the end. */
  async peek(): Promise<number | undefined> {
    await this.#fill(1);
    return this.#rest[0];
  }

  async take(length: number): Promise<Buffer> {
    await this.#fill(length);
    if (this.#rest.length < length) throw malformed('it is incomplete');
    const taken = this.#rest.subarray(0, length);
    this.#rest = this.#rest.subarray(length);
    return taken;
  }

  async close(): Promise<void> {
    await this.#pieces.return?.();
  }

  async #fill(length: number): Promise<void> {
    while (this.#rest.length < length) {
      const { done, value } = await this.#pieces.next();
      if (done) return;
      this.#rest = Buffer.concat([this.#rest, value]);
    }
  }
}
