import { STATUS_CODES } from 'node:http';
import type { Duplex, Readable } from 'node:stream';
import type { ErrorCode } from '../../../protocol/core/errors.ts';
import type { ExtentDigest } from '../../../protocol/core/ports/extents.ts';
import type { PurgeFence } from '../../../protocol/core/replica.ts';
import type { SlicedFile } from '../../../protocol/core/slices.ts';
import type { Fields } from '../semantics/fields.ts';
import type { Arrival } from './stopwatch.ts';
import type { Transit } from './transit.ts';

/** Maximum size of a request's header section, bytes. Longer ones get 431. */
export const HEADER_BYTES_MAX = 16 * 1024;

/** The socket of a client, or a stream that represents it outside its thread. */
export interface ClientSocket extends Duplex {
  readonly remoteAddress?: string | undefined;
  readonly encrypted?: boolean;
  destroySoon(): void;
  /** Absent outside the socket's thread, which enforces the idle timeout. */
  setTimeout?(idleMs: number, onIdle: () => void): void;
}

/** The members of Node's `IncomingMessage` that are needed to parse a request. */
export interface RequestHead {
  readonly method?: string | undefined;
  readonly url?: string | undefined;
  readonly rawHeaders: readonly string[];
  readonly httpVersionMajor: number;
  /** Absent on the fast paths, which serve only 1.1 and 2.0. */
  readonly httpVersion?: string | undefined;
  readonly socket: ClientSocket | { readonly encrypted: boolean };
}

/** A request from Node's HTTP/1.1 server, or from the fast path. */
export interface HttpRequest extends RequestHead {
  readonly socket: ClientSocket;
  readonly complete: boolean;
  readonly readableEnded: boolean;
  /** Absent if the request comes from the fast path and has no body. */
  readonly pipe?: Readable['pipe'];
  /** Whether the client asks for a tunnel, such as a WebSocket. */
  readonly upgrade?: boolean;
  /** Set only for HTTP/2. */
  readonly stream?: { readonly endAfterHeaders: boolean } | undefined;
  /** Set if the request has waited before it is handled. */
  readonly arrival?: Arrival | undefined;
  /** The result of `Receive`, if the connection has already called it. */
  readonly received?: object | undefined;
}

/** Methods that change nothing, and may be sent again (RFC 9110 §9.2.1). */
export const SAFE_METHODS: ReadonlySet<string> = new Set([
  'GET',
  'HEAD',
  'OPTIONS',
  'PROPFIND',
  'REPORT',
  'SEARCH',
]);

/** A short response that the PoP makes itself. */
export interface OwnResponse {
  readonly status: number;
  readonly fields: Fields;
  readonly text?: string;
}

/** Stands for aborting the response before its head. */
export const NO_RESPONSE: OwnResponse = { status: 0, fields: [] };

/** The members of Node's `ServerResponse` that the edge uses. */
export interface HttpResponse {
  readonly req?: Pick<RequestHead, 'httpVersion'>;
  readonly headersSent: boolean;
  readonly destroyed: boolean;
  readonly writableFinished: boolean;
  readonly writableNeedDrain: boolean;
  /** True while earlier responses on the connection are incomplete. `drain` follows when they are. */
  readonly isQueued?: boolean;
  /** True if the connection is in another thread, which enforces the deadlines. */
  readonly isRelayed?: boolean;
  /** Body bytes that the connection has sent for all responses, if several take turns on it. */
  readonly connectionBytes?: number;
  /** Set if an HTTP thread has sent the head and a part of the body. */
  readonly begun?: BegunFile | undefined;
  /** Whether an HTTP/1.1 connection stays open after this response. */
  shouldKeepAlive: boolean;
  /** Absent where no request has a body. */
  writeContinue?(): void;
  writeProcessing(): void;
  writeEarlyHints(hints: Record<string, string | string[]>): void;
  writeHead(status: number, fields: string[]): this;
  /** Also sends the head, even if `bytes` is empty. */
  write(bytes: Uint8Array): boolean;
  /** Whether `writeExtent` may be called now. Otherwise, the response needs copies of the bytes. */
  readonly takesExtents?: boolean;
  /** Takes the bytes as fast as the client does, and ends the transit. Nothing else may be written until then. */
  writeExtent?(transit: Transit, isLast?: boolean): void;
  addTrailers(trailers: Record<string, string | string[]>): void;
  end(body?: Uint8Array | string): void;
  destroy(): void;
  on(event: 'drain' | 'close', listener: () => void): void;
  once(event: 'drain' | 'close', listener: () => void): void;
  off(event: 'drain' | 'close', listener: () => void): void;
}

/** Returns the first value of a request header, without validating it. `name` must be in lower case. */
export function headerOf({ rawHeaders }: Pick<RequestHead, 'rawHeaders'>, name: string): string | undefined {
  for (let at = 0; at < rawHeaders.length; at += 2)
    if (rawHeaders[at]?.toLowerCase() === name) return rawHeaders[at + 1];
  return undefined;
}

/** Returns the host that a request names, without validating it. */
export const hostOf = (head: Pick<RequestHead, 'rawHeaders'>): string =>
  headerOf(head, 'host') ?? headerOf(head, ':authority') ?? '';

/** Headers that reveal a proxy, even if `http.trusted` does not name it. */
const OF_PROXIES = ['via', 'forwarded', 'x-forwarded-for', 'x-real-ip'];

export const revealsProxy = (head: Pick<RequestHead, 'rawHeaders'>): boolean =>
  OF_PROXIES.some((name) => headerOf(head, name) !== undefined);

/** Whether a request has a body, with any method. */
export function hasBody(message: Pick<HttpRequest, 'pipe' | 'rawHeaders' | 'stream'>): boolean {
  if (!message.pipe) return false;
  const length = headerOf(message, 'content-length');
  if (length !== undefined) return Number(length) !== 0;
  return message.stream
    ? !message.stream.endAfterHeaders
    : headerOf(message, 'transfer-encoding') !== undefined;
}

/** Whether responses with this status never have a body. */
export const bodiless = (status: number): boolean => status === 204 || status === 304 || status < 200;

/** Returns the body of an error response (RFC 9457). */
export const problemDetails = (status: number, code: ErrorCode, detail: string): string =>
  `${JSON.stringify({ title: STATUS_CODES[status], status, code, detail })}\n`;

/** A response with a sliced file that one thread has begun, and another one must finish. */
export interface BegunFile {
  readonly file: SlicedFile;
  /** Those of the whole file. */
  readonly fields: Fields;
  readonly isReusable: boolean;
  /** Those of the head. */
  readonly fence: PurgeFence;
  readonly configHash: string | undefined;
  readonly sentBytes: number;
  /** The hashes of those bytes, if the client gets the whole file. */
  readonly sentParts: readonly ExtentDigest[];
  /** See `Sent.headAt`. */
  readonly headAt: number | undefined;
}
