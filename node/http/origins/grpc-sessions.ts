import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  type IncomingHttpHeaders,
} from 'node:http2';
import type { Socket } from 'node:net';
import { PassThrough } from 'node:stream';
import { PresageError } from '../../../protocol/core/errors.ts';
import { FIELDS_BYTES_MAX } from '../../../protocol/core/wire/http-metadata.ts';
import { nativeSignal } from '../messages/cancellation.ts';
import type { OriginCall, RawResponse } from '../messages/origin-call.ts';
import { hasConnectionToken } from '../messages/sign-in.ts';
import { endToEnd, groupByName } from '../semantics/fields.ts';
import { LOOKUP_MS, type OriginDialer } from './dialer.ts';
import type { Lifetimes } from './http1/pool.ts';

/** Maximum number of calls on one connection, unless the origin allows fewer. */
const CALLS_MAX = 100;
/** Receive window of a call. A client that does not read makes the PoP buffer this much. */
const WINDOW_BYTES = 256 * 1024;
/** Node resets new streams if a session buffers more, MB. Flow control keeps it below. */
const SESSION_MEMORY_MB = 64;
const UNAVAILABLE = { 'grpc-status': '14', 'grpc-message': 'the response of the origin broke off' };

interface Connection {
  /** Set once the origin is connected. */
  session?: ClientHttp2Session;
  /** Resolves when the origin has sent its settings. */
  readonly ready: Promise<ClientHttp2Session>;
  /** Calls that are open, or wait for `ready`. */
  calls: number;
  /** Whether it takes no further calls. */
  isOld?: boolean;
}

type Timeouts = Lifetimes & { readonly connectTimeoutMs: number };

/**
 * HTTP/2 connections to one origin for gRPC: over TLS for `https://`, by prior knowledge for `http://`. They are
 * separate from the pool, because a call may stay open and silent for any time.
 */
export class GrpcSessions {
  readonly #dialer: OriginDialer;
  readonly #timeouts: Timeouts;
  readonly #connections = new Set<Connection>();
  /** The capacity of the last connection, which a new one is expected to have. */
  #callsMax = CALLS_MAX;

  constructor(dialer: OriginDialer, timeouts: Timeouts) {
    this.#dialer = dialer;
    this.#timeouts = timeouts;
  }

  /** Resolves at the response head. The call lasts until both sides have ended it, or until its signal aborts. */
  async request({ method, path, headers, body, signal }: OriginCall): Promise<RawResponse> {
    const { host, ...fields } = groupByName(endToEnd(headers));
    const head = { ':method': method, ':path': path, ':authority': String(host), ...fields, te: 'trailers' };
    const connection = hasConnectionToken(headers) ? this.#connectForOne() : await this.#reserve();
    try {
      const stream = (await connection.ready).request(head, {
        endStream: !body,
        ...(signal && { signal: nativeSignal(signal) }),
      });
      stream.once('close', () => {
        connection.calls--;
        closeIfDone(connection);
      });
      body?.pipe(stream);
      return responseOf(stream);
    } catch (error) {
      connection.calls--;
      closeIfDone(connection);
      throw error;
    }
  }

  closeIdle(): void {
    for (const { session, calls } of this.#connections) if (calls === 0) session?.close();
  }

  destroy(): void {
    for (const { session } of this.#connections) session?.destroy();
    this.#connections.clear();
  }

  /** Reserves a stream. Beyond the origin's limit, a call would wait for others, which may never end. */
  async #reserve(): Promise<Connection> {
    const hasRoom = ({ session, calls, isOld }: Connection) =>
      !isOld && !session?.closed && !session?.destroyed && calls < this.#callsMax;
    for (;;) {
      const connection = [...this.#connections].find(hasRoom) ?? this.#connect();
      const position = ++connection.calls;
      await connection.ready;
      if (position <= this.#callsMax) return connection;
      connection.calls--;
    }
  }

  /** An origin may grant the rights of the call's token to all later calls on the connection. */
  #connectForOne(): Connection {
    return Object.assign(this.#connect(), { calls: 1, isOld: true });
  }

  #connect(): Connection {
    const ready = this.#dialer.dial('h2').then((socket) => this.#start(connection, socket));
    const connection: Connection = { ready, calls: 0 };
    ready.catch(() => this.#connections.delete(connection));
    this.#connections.add(connection);
    return connection;
  }

  #start(connection: Connection, socket: Socket): Promise<ClientHttp2Session> {
    const { connectTimeoutMs, keepAliveMs, maxAgeMs } = this.#timeouts;
    const session = connect(this.#dialer.url.origin, {
      createConnection: () => socket,
      maxSessionMemory: SESSION_MEMORY_MB,
      // Clients may repeat any field. Node's types list this option only for servers.
      ...{ strictSingleValueFields: false },
      settings: { enablePush: false, initialWindowSize: WINDOW_BYTES, maxHeaderListSize: FIELDS_BYTES_MAX },
    });
    connection.session = session;
    const { promise: ready, resolve, reject } = Promise.withResolvers<ClientHttp2Session>();
    const late = setTimeout(() => {
      session.destroy(new PresageError('ORIGIN_TIMEOUT', undefined, { proxyStatus: 'connection_timeout' }));
    }, connectTimeoutMs);
    const openedAt = performance.now();
    const retireIfOld = () => {
      if (performance.now() < openedAt + maxAgeMs && this.#dialer.isUnchangedSince(openedAt)) return;
      connection.isOld = true;
      closeIfDone(connection);
    };
    let aged: NodeJS.Timeout | undefined;
    session.once('connect', () => {
      if (!session.destroyed) session.setLocalWindowSize(CALLS_MAX * WINDOW_BYTES);
    });
    session.on('remoteSettings', ({ maxConcurrentStreams = CALLS_MAX }) => {
      this.#callsMax = Math.max(1, Math.min(CALLS_MAX, maxConcurrentStreams));
      clearTimeout(late);
      aged ??= setInterval(retireIfOld, Math.min(maxAgeMs, LOOKUP_MS));
      resolve(session);
    });
    // Close an idle session, but send no PING on a silent one: gRPC servers punish it, and TCP probes it anyway.
    session.on('timeout', () => (connection.calls === 0 ? session.close() : session.setTimeout(keepAliveMs)));
    session.setTimeout(keepAliveMs);
    session.on('error', reject).once('close', () => {
      clearTimeout(late);
      clearInterval(aged);
      this.#connections.delete(connection);
      reject(terminated());
    });
    if (!this.#connections.has(connection)) session.destroy();
    return ready;
  }
}

/** Some servers answer GOAWAY by ending the calls in progress. */
function closeIfDone({ session, calls, isOld }: Connection): void {
  if (isOld && calls === 0) session?.close();
}

function responseOf(stream: ClientHttp2Stream): Promise<RawResponse> {
  return new Promise((resolve, reject) => {
    const closed = () => reject(terminated());
    stream.on('error', reject).once('close', closed);
    stream.once('response', (head, _flags, raw: string[]) => {
      stream.off('close', closed);
      resolve({ statusCode: Number(head[':status']), headers: raw, ...contentOf(stream, head) });
    });
  });
}

/** Returns the body and trailers. If the stream breaks off, they end with a status that lets the client retry. */
function contentOf(
  stream: ClientHttp2Stream,
  head: IncomingHttpHeaders,
): Pick<RawResponse, 'body' | 'trailers'> {
  const body = new PassThrough();
  const trailers = {};
  let received: object = Number(head[':status']) === 200 && !('grpc-status' in head) ? UNAVAILABLE : {};
  const end = () => {
    if (body.writableEnded) return;
    Object.assign(trailers, stream.readableLength === 0 ? received : UNAVAILABLE);
    stream.unpipe(body);
    body.end();
  };
  stream.once('trailers', (_fields, _flags, raw: string[] = []) => {
    received = groupByName(endToEnd(raw));
  });
  stream.once('end', end).once('close', end).pipe(body, { end: false });
  return { body, trailers };
}

const terminated = () =>
  new PresageError('ORIGIN_UNREACHABLE', 'the origin ended a gRPC call without a response', {
    proxyStatus: 'connection_terminated',
  });
