import { connect, type TLSSocket } from 'node:tls';
import { isErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Endpoint } from '../../config/units.ts';
import { decompress } from '../../platform/compression.ts';
import { pooled, recycle } from '../../platform/piece-pool.ts';
import { isHang } from '../../storage/disks/calls.ts';
import { fingerprintOf, type TransferCertificate } from './certificate.ts';

/** Longest head of a response, bytes. */
const HEAD_MAX = 8 * 1024;
const STATUS_LINE = 'HTTP/1.1 ';
/** Longest body of an error response, bytes. */
const ERROR_MAX = 1024;
export const CONNECT_MS = 3_000;
/** Number of concurrent chunk writes at which the connection stops reading (backpressure). */
const WRITING_MAX = 4;
/** An unused connection is closed after this time, ms. A new one takes two round trips, and several more to get fast. */
const IDLE_MS = 30 * 60_000;
/** Silence after which TCP probes a connection, ms. Firewalls forget quiet ones. */
export const PROBE_MS = 30_000;

export interface TransferTimeouts {
  /** Maximum time without data while a request is pending, ms. */
  readonly silenceMs: number;
  /** Maximum time for one chunk, ms, so that a peer cannot stall a transfer by trickling bytes. */
  readonly chunkMs: number;
}

const TIMEOUTS: TransferTimeouts = { silenceMs: 5_000, chunkMs: 60_000 };

export interface ConnectionOptions {
  /** Fingerprint of the certificate that the peer must present. */
  readonly fingerprint: string;
  readonly own: TransferCertificate;
  readonly timeouts?: TransferTimeouts;
}

export interface RangeRequest {
  readonly content: BlobHash;
  readonly token: string;
  /** Offset of the first byte. */
  readonly start: number;
  readonly length: number;
  /** Receives the bytes. Their buffer is reused once the promise settles. */
  readonly accept: (bytes: Buffer) => Promise<void>;
}

interface Pending extends RangeRequest {
  readonly done: (ms: number) => void;
  readonly fail: (error: PresageError) => void;
}

/**
 * A connection to the transfer port of a peer. Requests are pipelined to keep it busy. The TLS layer writes each body
 * directly into a pooled buffer.
 */
export class PeerConnection {
  readonly #socket: TLSSocket;
  readonly #timeouts: TransferTimeouts;
  readonly #pending: Pending[] = [];
  readonly #head = Buffer.allocUnsafeSlow(HEAD_MAX);
  #headBytes = 0;
  /** Buffer of the body that is being received; undefined between bodies. */
  #body: Buffer | undefined;
  #bodyBytes = 0;
  #bodyLength = 0;
  /** Arrival time of the body's first byte, monotonic ms. */
  #begunAt = 0;
  /** Whether the current response is an error response. */
  #refused = false;
  #isCompressed = false;
  #writing = 0;
  #chunkTimer: NodeJS.Timeout | undefined;
  #failure: PresageError | undefined;

  private constructor(socket: (onread: OnRead) => TLSSocket, { timeouts = TIMEOUTS }: ConnectionOptions) {
    this.#timeouts = timeouts;
    this.#socket = socket({
      buffer: () => this.#nextBuffer(),
      callback: (count) => this.#received(count),
    });
    this.#socket.on('error', (error) =>
      this.#close(new PresageError('TRANSFER_UNREACHABLE', error.message, {}, error)),
    );
    this.#socket.on('close', () =>
      this.#close(new PresageError('WIRE_TRUNCATED', 'the peer closed the connection')),
    );
    this.#socket.on('timeout', () => this.#timedOut());
  }

  /** Connects and compares the certificate. Throws `TRANSFER_UNREACHABLE` or `TRANSFER_IDENTITY`. */
  static open({ host, port }: Endpoint, options: ConnectionOptions): Promise<PeerConnection> {
    const { fingerprint, own } = options;
    return new Promise((resolve, reject) => {
      const connection = new PeerConnection((onread) => {
        const identity = { cert: own.certificate, key: own.key, rejectUnauthorized: false };
        const address = { host, port, onread, timeout: CONNECT_MS };
        return connect({ ...address, ...identity, minVersion: 'TLSv1.3' });
      }, options);
      const socket = connection.#socket;
      socket.once('close', () => {
        const { code, message } = connection.#failure!;
        reject(new PresageError(code === 'TRANSFER_IDENTITY' ? code : 'TRANSFER_UNREACHABLE', message));
      });
      socket.once('secureConnect', () => {
        const certificate = socket.getPeerX509Certificate();
        if (!certificate || fingerprintOf(certificate) !== fingerprint) {
          connection.#close(new PresageError('TRANSFER_IDENTITY'));
          return;
        }
        socket.setNoDelay(true).setKeepAlive(true, PROBE_MS);
        socket.setTimeout(IDLE_MS);
        resolve(connection);
      });
    });
  }

  get isOpen(): boolean {
    return this.#failure === undefined;
  }

  /**
   * Fetches a range and passes it to `accept`. Returns the time from its first byte to its last, ms. Throws
   * `PEER_TIMEOUT`, `WIRE_*`, or the error of the peer or of `accept`.
   */
  fetch(request: RangeRequest): Promise<number> {
    return new Promise((done, fail) => {
      if (this.#failure) {
        fail(this.#failure);
        return;
      }
      this.#pending.push({ ...request, done, fail });
      if (this.#pending.length === 1) this.#expect();
      const { content, token, start, length } = request;
      this.#socket.write(
        `GET /${content} HTTP/1.1\r\nHost: pop\r\nAuthorization: Bearer ${token}\r\n` +
          `Accept-Chunk-Encoding: zstd\r\nRange: bytes=${start}-${start + length - 1}\r\n\r\n`,
      );
    });
  }

  close(): void {
    this.#close(new PresageError('CANCELLED', 'the connection was closed'));
  }

  /** Restarts the timeouts for the next response. */
  #expect(): void {
    clearTimeout(this.#chunkTimer);
    const isExpected = this.#pending.length > 0;
    this.#socket.setTimeout(isExpected ? this.#timeouts.silenceMs : IDLE_MS);
    this.#chunkTimer = isExpected
      ? setTimeout(() => this.#close(new PresageError('PEER_TIMEOUT')), this.#timeouts.chunkMs)
      : undefined;
  }

  #timedOut(): void {
    // Do not time out while reading is paused for a slow disk, which is not the peer's fault.
    if (this.#writing >= WRITING_MAX) return;
    this.#close(new PresageError('PEER_TIMEOUT', 'no data received from the transfer port'));
  }

  /** Returns the buffer for the next bytes. It must not be empty, or the TLS layer would loop forever. */
  #nextBuffer(): Buffer {
    if (this.#failure) return this.#head;
    return this.#body?.subarray(this.#bodyBytes, this.#bodyLength) ?? this.#head.subarray(this.#headBytes);
  }

  #received(count: number): boolean {
    if (this.#failure) return false;
    try {
      if (this.#body) {
        this.#bodyBytes += count;
        if (this.#bodyBytes === this.#bodyLength) this.#finish(this.#body);
      } else {
        this.#headBytes += count;
        while (this.#headBytes > 0 && this.#begin());
      }
    } catch (error) {
      this.#close(error as PresageError);
      return false;
    }
    if (this.#writing < WRITING_MAX) return true;
    this.#socket.pause();
    return false;
  }

  /** Parses the head of a response. Returns true if its body is complete too, so that the next head can follow. */
  #begin(): boolean {
    const [request] = this.#pending;
    if (!request) throw new PresageError('WIRE_TRAILING', 'received data without a pending request');
    const begun = this.#head.toString('latin1', 0, Math.min(this.#headBytes, STATUS_LINE.length));
    if (!STATUS_LINE.startsWith(begun))
      throw new PresageError('WIRE_TRAILING', 'a body is longer than its Content-Length');
    const end = this.#head.subarray(0, this.#headBytes).indexOf('\r\n\r\n');
    if (end < 0) {
      if (this.#headBytes === HEAD_MAX)
        throw new PresageError('WIRE_TOO_LARGE', 'the response head is too large');
      return false;
    }
    const head = this.#head.toString('latin1', 0, end);
    const length = Number(/^content-length: *(\d{1,15})$/im.exec(head)?.[1] ?? Number.NaN);
    this.#refused = !head.startsWith('206', STATUS_LINE.length);
    this.#isCompressed = /^chunk-encoding: *zstd$/im.test(head);
    const isExpected = this.#isCompressed ? length < request.length : length === request.length;
    if (this.#refused ? !(length <= ERROR_MAX) : !isExpected)
      throw new PresageError('CONTENT_MISMATCH', `expected ${request.length} bytes, got ${length}`);
    const body = pooled(CHUNK_BYTES);
    const first = Math.min(length, this.#headBytes - end - 4);
    this.#head.copy(body, 0, end + 4, end + 4 + first);
    this.#head.copyWithin(0, end + 4 + first, this.#headBytes);
    this.#headBytes -= end + 4 + first;
    [this.#body, this.#bodyBytes, this.#bodyLength] = [body, first, length];
    this.#begunAt = performance.now();
    if (first < length) return false;
    this.#finish(body);
    return true;
  }

  #finish(body: Buffer): void {
    const request = this.#pending.shift();
    if (!request) return;
    const bytes = body.subarray(0, this.#bodyLength);
    const ms = performance.now() - this.#begunAt;
    this.#body = undefined;
    this.#expect();
    if (this.#refused) {
      request.fail(refusalOf(bytes.toString('latin1')));
      recycle(body);
      return;
    }
    this.#writing += 1;
    let isInUse = false;
    deliver(request, bytes, this.#isCompressed)
      .then(
        () => request.done(ms),
        (error) => {
          // Do not recycle the buffer after an overdue write, which may still read it.
          isInUse = isHang(error);
          request.fail(error);
        },
      )
      .finally(() => {
        if (!isInUse) recycle(body);
        this.#writing -= 1;
        if (this.#writing === WRITING_MAX - 1) this.#socket.resume();
      });
  }

  #close(error: PresageError): void {
    if (this.#failure) return;
    this.#failure = error;
    clearTimeout(this.#chunkTimer);
    this.#socket.destroy();
    // Do not return an incomplete body's buffer to the pool, because the TLS layer may still write to it.
    for (const { fail } of this.#pending.splice(0)) fail(error);
  }
}

async function deliver(
  { accept, length }: RangeRequest,
  bytes: Buffer,
  isCompressed: boolean,
): Promise<void> {
  await accept(isCompressed ? decompress(bytes, length) : bytes);
}

interface OnRead {
  readonly buffer: () => Buffer;
  readonly callback: (count: number) => boolean;
}

/** Parses the body of an error response, which starts with the error code. */
function refusalOf(text: string): PresageError {
  const [code = ''] = text.split(/\s/, 1);
  if (!isErrorCode(code)) return new PresageError('PEER_REFUSED', 'the peer refused without a known code');
  // Replace a peer's `STORE_*`, which would mean that our own disk has failed, so no other holder would be tried.
  const ownCode = code.startsWith('STORE_') ? 'PEER_REFUSED' : code;
  return new PresageError(ownCode, `the peer refused: ${text.trim()}`);
}
