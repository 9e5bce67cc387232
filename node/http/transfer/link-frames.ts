import { PresageError } from '../../../protocol/core/errors.ts';
import { CHUNK_BYTES, PIECE_BYTES } from '../../../protocol/core/ports/blobs.ts';
import { decompress } from '../../platform/compression.ts';
import { systemIo } from '../../platform/io.ts';
import { pooledCopy } from '../../platform/piece-pool.ts';
import { Gatherer } from '../messages/gatherer.ts';

/** The parent's answer to `GET /bodies/LINK`. Frames follow until the connection closes. */
export const ACCEPTANCE = Buffer.from('HTTP/1.1 200 OK\r\n\r\n', 'latin1');
/** `response (8, a double) | payload length (4) | kind (1)`, big endian */
const HEADER_BYTES = 13;
/** The payload is a part of a body, at most `PIECE_BYTES` of it compressed, or a `ParentPart` as libp2p would carry it. */
export const FRAME_KINDS = ['piece', 'zstd', 'part'] as const;
type FrameKind = (typeof FRAME_KINDS)[number];

export function frameHeader(response: number, kind: FrameKind, length: number): Buffer {
  const header = Buffer.allocUnsafe(HEADER_BYTES);
  header.writeUInt8(FRAME_KINDS.indexOf(kind), header.writeUInt32BE(length, header.writeDoubleBE(response)));
  return header;
}

export interface FrameSink {
  accepted(): void;
  /** Whether no further frame may begin. A few compressed bytes can expand to a piece each. */
  isFull(): boolean;
  /** `bytes` start a buffer of their own. */
  received(response: number, kind: 'piece' | 'part', bytes: Buffer<ArrayBuffer>): void;
}

/** Splits what a parent sends on a body link. The bytes of a slow frame are passed on before its end. */
export class FrameReader {
  readonly #sink: FrameSink;
  readonly #header = Buffer.alloc(HEADER_BYTES);
  /** Copies of the reads that came while the sink was full. */
  readonly #held: Buffer[] = [];
  #acceptedBytes = 0;
  #headerBytes = 0;
  /** Bytes of the current payload that have not arrived. */
  #left = 0;
  #payload: Pick<Gatherer, 'add'> | undefined;

  constructor(sink: FrameSink) {
    this.#sink = sink;
  }

  /** Copies what it needs. Throws `PEER_REFUSED`, `WIRE_*` or `CONTENT_MISMATCH`. */
  push(bytes: Buffer): void {
    const rest = this.#held.length > 0 ? bytes : this.#parse(bytes);
    if (rest) this.#held.push(Buffer.from(rest));
  }

  /** Continues when the sink has room again. Throws like `push`. */
  resume(): void {
    while (this.#held[0] && !this.#sink.isFull()) {
      const rest = this.#parse(this.#held.shift() as Buffer);
      if (rest) this.#held.unshift(rest);
    }
  }

  /** Returns the bytes for which the sink has no room. */
  #parse(bytes: Buffer): Buffer | undefined {
    for (let at = this.#accept(bytes); at < bytes.length;) {
      if (this.#left > 0) {
        const part = bytes.subarray(at, at + this.#left);
        at += part.length;
        this.#left -= part.length;
        this.#payload?.add(part);
        continue;
      }
      if (this.#sink.isFull()) return bytes.subarray(at);
      const copied = bytes.copy(this.#header, this.#headerBytes, at);
      at += copied;
      this.#headerBytes = (this.#headerBytes + copied) % HEADER_BYTES;
      if (this.#headerBytes === 0) this.#begin();
    }
    return undefined;
  }

  /** Returns how many of the bytes belong to the acceptance. */
  #accept(bytes: Buffer): number {
    const length = Math.min(bytes.length, ACCEPTANCE.length - this.#acceptedBytes);
    if (length === 0) return 0;
    if (bytes.compare(ACCEPTANCE, this.#acceptedBytes, this.#acceptedBytes + length, 0, length) !== 0)
      throw new PresageError('PEER_REFUSED', 'the parent has refused a body link');
    this.#acceptedBytes += length;
    if (this.#acceptedBytes === ACCEPTANCE.length) this.#sink.accepted();
    return length;
  }

  #begin(): void {
    const response = this.#header.readDoubleBE(0);
    const length = this.#header.readUInt32BE(8);
    const kind = FRAME_KINDS[this.#header.readUInt8(12)];
    if (!kind || length === 0) throw new PresageError('WIRE_SCHEMA', 'a frame of a body link is malformed');
    if (length > CHUNK_BYTES) throw new PresageError('WIRE_TOO_LARGE', `a frame of ${length} bytes`);
    this.#left = length;
    if (kind === 'piece') {
      this.#payload = Gatherer.ofPiece(length, systemIo, {
        take: (piece) => this.#sink.received(response, kind, piece),
      });
      return;
    }
    const whole = Buffer.allocUnsafeSlow(length);
    this.#payload = {
      add: (part) => {
        part.copy(whole, length - this.#left - part.length);
        if (this.#left > 0) return;
        if (kind === 'part') this.#sink.received(response, kind, whole);
        else this.#sink.received(response, 'piece', pooledCopy([decompress(whole, PIECE_BYTES)]));
      },
    };
  }
}
