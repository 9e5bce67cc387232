import type { TLSSocket } from 'node:tls';
import { coded, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { Extent } from '../../../protocol/core/ports/extents.ts';
import { pump } from '../http1/pump.ts';
import { type Head, readHead } from '../http1/request-head.ts';
import { HEADER_BYTES_MAX } from '../messages/messages.ts';
import { Transit } from '../messages/transit.ts';

/** Maximum time that a peer may take to read one write, ms. */
const READ_MS = 30_000;
/** Idle timeout until the peer is known, and afterwards, ms. The latter exceeds the client's, so that it closes first. */
const UNKNOWN_IDLE_MS = 45_000;
export const PEER_IDLE_MS = 31 * 60_000;
const STATUS: Partial<Record<ErrorCode, string>> = {
  HTTP_MALFORMED: '400 Bad Request',
  CONTENT_MISSING: '404 Not Found',
  TRANSFER_RANGE: '416 Range Not Satisfiable',
  STORE_IO: '503 Service Unavailable',
};

/**
 * A peer's connection to the transfer port. Pipelined requests are handled one at a time, so each connection needs
 * memory for only one chunk. Node's HTTP server does not reliably resume reading after pipelined requests.
 */
export class ServedTransfer {
  readonly socket: TLSSocket;
  readonly #answer: (head: Head, connection: ServedTransfer) => Promise<void>;
  readonly #refused: (code: ErrorCode) => void;
  /** Received bytes that have not been parsed yet. */
  #rest: Buffer = Buffer.alloc(0);
  #isBusy = false;

  constructor(
    socket: TLSSocket,
    answer: (head: Head, connection: ServedTransfer) => Promise<void>,
    refused: (code: ErrorCode) => void,
  ) {
    this.socket = socket;
    this.#answer = answer;
    this.#refused = refused;
    socket.setNoDelay(true);
    socket.setTimeout(UNKNOWN_IDLE_MS);
    socket.on('timeout', () => socket.destroy());
    socket.on('error', () => undefined);
    socket.on('data', (bytes: Buffer) => {
      this.#rest = Buffer.concat([this.#rest, bytes]);
      if (this.#isBusy && this.#rest.length >= HEADER_BYTES_MAX) socket.pause();
      void this.#read();
    });
  }

  /** Resolves when the system has taken the bytes, or the connection has closed. Throws `PEER_TIMEOUT`. */
  readonly write = (bytes: Uint8Array): Promise<void> =>
    new Promise((resolve, reject) => {
      const late = setTimeout(() => reject(new PresageError('PEER_TIMEOUT')), READ_MS);
      this.socket.write(bytes, () => {
        clearTimeout(late);
        resolve();
      });
    });

  /** Like `write`. Closes the connection if the peer is too slow or the file fails, because the head is already sent. */
  readonly writeExtent = (extent: Extent): Promise<void> =>
    new Promise((resolve, reject) => {
      const late = setTimeout(() => transit.end(new PresageError('PEER_TIMEOUT')), READ_MS);
      const transit = new Transit(extent, {
        ended: ({ left }, failure) => {
          clearTimeout(late);
          if (left > 0) this.socket.destroy();
          if (failure) reject(failure);
          else resolve();
        },
      });
      pump(this.socket, '', transit);
    });

  /** Handles the buffered requests in order. */
  async #read(): Promise<void> {
    if (this.#isBusy) return;
    this.#isBusy = true;
    for (let head = this.#next(); head; head = this.#next()) {
      try {
        await this.#answer(head, this);
      } catch (error) {
        this.#sendError(coded(error));
      }
    }
    this.#isBusy = false;
    if (this.socket.isPaused()) this.socket.resume();
  }

  #next(): Head | undefined {
    if (this.#rest.length === 0 || this.socket.destroyed) return undefined;
    const head = readHead(this.#rest);
    if (head) this.#rest = this.#rest.subarray(head.length);
    else if (this.#rest.length >= HEADER_BYTES_MAX || this.#rest.includes('\r\n\r\n')) {
      this.#sendError(new PresageError('HTTP_MALFORMED'));
      this.socket.destroySoon();
    }
    return head;
  }

  #sendError({ code, message }: PresageError): void {
    this.#refused(code);
    // These errors can occur after the head was sent, when it is too late for an error response.
    if (code === 'PEER_TIMEOUT' || code === 'CONTENT_MISMATCH' || code === 'INTERNAL') {
      this.socket.destroy();
      return;
    }
    const text = `${code} ${message}\n`;
    this.socket.write(
      `HTTP/1.1 ${STATUS[code] ?? '403 Forbidden'}\r\nContent-Type: text/plain\r\n` +
        `Content-Length: ${Buffer.byteLength(text)}\r\n\r\n${text}`,
    );
  }
}
