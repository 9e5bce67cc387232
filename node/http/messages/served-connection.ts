import type { Socket } from 'node:net';
import type { HttpRequest, HttpResponse } from './messages.ts';

/** Assumed memory of a request that has begun, besides what it has written, bytes. No request is refused on this guess. */
export const REQUEST_BYTES = 64 * 1024;
/** The same for a request or a connection that has not begun. */
export const WAITING_BYTES = 2 * 1024;

/** What the requests of a connection hold. */
export interface Load {
  readonly bytes: number;
  /** Whether one of them may change something at the origin. */
  readonly hasWrite: boolean;
}

export interface ServedConnection {
  readonly load: Load;
  /** Whether no response is in progress. */
  readonly idle: boolean;
  /** Asks the client to reconnect: by GOAWAY, or by `Connection: close` in its next response. */
  retire(): void;
}

/** Serves everything that the fast path does not answer. */
export interface SlowPath {
  /** Serves one request. The connection stays on the fast path. */
  handle(message: HttpRequest, response: HttpResponse): void;
  /** Takes over an HTTP/1.1 connection permanently, with the bytes that are not processed yet. */
  takeOver(socket: Socket, bytes: Buffer, isRetired: boolean): ServedConnection;
}

/** Reports input that was rejected before it could be parsed as a request. */
export type Refused = (code: 'HTTP_MALFORMED' | 'HTTP_TOO_LARGE' | 'INTERNAL') => void;
