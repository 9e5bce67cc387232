import { connect, type TLSSocket } from 'node:tls';
import { ERRORS, type ErrorCode, PresageError } from '../../protocol/errors.ts';
import type { BlobHash } from '../../protocol/ids.ts';
import type { ChunkBuffers } from './buffers.ts';
import { fingerprintOf, type TransferCertificate } from './certificate.ts';

/** Longest head of a response, bytes. */
const HEAD_MAX = 8 * 1024;
const STATUS_LINE = 'HTTP/1.1 ';
/** Longest body of an error response, bytes. */
const ERROR_MAX = 1024;
const CONNECT_MS = 3_000;
/** Chunks that have arrived and are being written; above it the connection is not read. */
const WRITING_MAX = 4;
/** An unused connection is closed after this time, ms. */
const IDLE_MS = 30_000;

/** How long a peer is waited for. */
export interface Patience {
  /** Longest time without a byte while something is requested, ms. */
  readonly silenceMs: number;
  /** Longest time for one chunk, ms, so that a peer that sends a few bytes now and then does not hold it. */
  readonly chunkMs: number;
}

const PATIENCE: Patience = { silenceMs: 5_000, chunkMs: 60_000 };

/** Where a PoP serves contents to its peers. */
export interface TransferAddress {
  readonly host: string;
  readonly port: number;
}

export interface ConnectionOptions {
  /** Fingerprint of the certificate that the peer has to show. */
  readonly fingerprint: string;
  readonly own: TransferCertificate;
  readonly buffers: ChunkBuffers;
  readonly patience?: Patience;
}

export interface RangeRequest {
  readonly content: BlobHash;
  readonly token: string;
  /** First byte, and how many. */
  readonly start: number;
  readonly length: number;
  /** Receives the bytes, which may be overwritten after it has resolved. */
  readonly accept: (bytes: Buffer) => Promise<void>;
}

interface Pending extends RangeRequest {
  readonly done: (ms: number) => void;
  readonly fail: (error: PresageError) => void;
}

/**
 * A connection to the transfer port of a peer. Requests are sent at once and answered in order, so that the path stays
 * full. The TLS layer writes each body directly into a buffer that is used again.
 */
export class PeerConnection {
  readonly #socket: TLSSocket;
  readonly #buffers: ChunkBuffers;
  readonly #patience: Patience;
  readonly #pending: Pending[] = [];
  readonly #head = Buffer.allocUnsafeSlow(HEAD_MAX);
  #headBytes = 0;
  /** The buffer of the body that is being received, if one is. */
  #body: Buffer | undefined;
  #bodyBytes = 0;
  #bodyLength = 0;
  /** When its first byte arrived, monotonic ms. */
  #begunAt = 0;
  /** The body says why there is no content. */
  #refused = false;
  #writing = 0;
  #late: NodeJS.Timeout | undefined;
  #failure: PresageError | undefined;

  private constructor(
    socket: (onread: OnRead) => TLSSocket,
    { buffers, patience = PATIENCE }: ConnectionOptions,
  ) {
    this.#buffers = buffers;
    this.#patience = patience;
    this.#socket = socket({
      buffer: () => this.#free(),
      callback: (count) => this.#received(count),
    });
    this.#socket.on('error', (error) =>
      this.#close(new PresageError('TRANSFER_UNREACHABLE', error.message, {}, error)),
    );
    this.#socket.on('close', () =>
      this.#close(new PresageError('WIRE_TRUNCATED', 'the peer closed the connection')),
    );
    this.#socket.on('timeout', () => this.#silent());
  }

  /** Connects and compares the certificate. Fails with `TRANSFER_UNREACHABLE` or `TRANSFER_IDENTITY`. */
  static open({ host, port }: TransferAddress, options: ConnectionOptions): Promise<PeerConnection> {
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
        socket.setNoDelay(true);
        socket.setTimeout(IDLE_MS);
        resolve(connection);
      });
    });
  }

  /** Requests that are not answered yet. */
  get load(): number {
    return this.#pending.length;
  }

  get isOpen(): boolean {
    return this.#failure === undefined;
  }

  /** Resolves when the bytes have been accepted, with the time from the first one to the last one, ms. Fails as `accept` does, as the peer says, or with `PEER_TIMEOUT` or `WIRE_*`. */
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
          `Range: bytes=${start}-${start + length - 1}\r\n\r\n`,
      );
    });
  }

  close(): void {
    this.#close(new PresageError('CANCELLED', 'the connection was closed'));
  }

  /** The next response is due from now on. */
  #expect(): void {
    clearTimeout(this.#late);
    const isExpected = this.#pending.length > 0;
    this.#socket.setTimeout(isExpected ? this.#patience.silenceMs : IDLE_MS);
    this.#late = isExpected
      ? setTimeout(() => this.#close(new PresageError('PEER_TIMEOUT')), this.#patience.chunkMs)
      : undefined;
  }

  #silent(): void {
    // A slow disk is not the peer's fault.
    if (this.#writing >= WRITING_MAX) return;
    this.#close(new PresageError('PEER_TIMEOUT', 'nothing heard from the transfer port'));
  }

  /** Where the next bytes go. The TLS layer would never return from a buffer without room. */
  #free(): Buffer {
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

  /** Reads the head of a response. False if more bytes have to come before the next one can be read. */
  #begin(): boolean {
    const [request] = this.#pending;
    if (!request) throw new PresageError('WIRE_TRAILING', 'bytes that nobody requested');
    const begun = this.#head.toString('latin1', 0, Math.min(this.#headBytes, STATUS_LINE.length));
    if (!STATUS_LINE.startsWith(begun))
      throw new PresageError('WIRE_TRAILING', 'a body is longer than was promised');
    const end = this.#head.subarray(0, this.#headBytes).indexOf('\r\n\r\n');
    if (end < 0) {
      if (this.#headBytes === HEAD_MAX) throw new PresageError('WIRE_TOO_LARGE', 'a head without end');
      return false;
    }
    const head = this.#head.toString('latin1', 0, end);
    const length = Number(/^content-length: *(\d{1,15})$/im.exec(head)?.[1] ?? Number.NaN);
    this.#refused = !head.startsWith('206', STATUS_LINE.length);
    if (this.#refused ? !(length <= ERROR_MAX) : length !== request.length)
      throw new PresageError('CONTENT_MISMATCH', `${length} bytes where ${request.length} were requested`);
    const body = this.#buffers.take();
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
    const bytes = body.subarray(0, this.#bodyLength);
    const ms = performance.now() - this.#begunAt;
    this.#body = undefined;
    this.#expect();
    if (this.#refused) {
      request?.fail(refusalOf(bytes.toString('latin1')));
      this.#buffers.give(body);
      return;
    }
    this.#writing += 1;
    request
      ?.accept(bytes)
      .then(() => request.done(ms), request.fail)
      .finally(() => {
        this.#buffers.give(body);
        this.#writing -= 1;
        if (this.#writing === WRITING_MAX - 1) this.#socket.resume();
      });
  }

  #close(error: PresageError): void {
    if (this.#failure) return;
    this.#failure = error;
    clearTimeout(this.#late);
    this.#socket.destroy();
    // The TLS layer may still write into the buffer of a body that was cut off, so nobody else gets it.
    for (const { fail } of this.#pending.splice(0)) fail(error);
  }
}

interface OnRead {
  readonly buffer: () => Buffer;
  readonly callback: (count: number) => boolean;
}

/** An error response begins with the code. */
function refusalOf(text: string): PresageError {
  const [code = ''] = text.split(/\s/, 1);
  return code in ERRORS
    ? new PresageError(code as ErrorCode, `the peer refused: ${text.trim()}`)
    : new PresageError('PEER_REFUSED', 'the peer refused without a known code');
}
