import type { Readable } from 'node:stream';
import { BoundedMap } from '../../../protocol/bounded-map.ts';
import type { Site } from '../../../protocol/charter/charter.ts';
import { type ErrorCode, PresageError } from '../../../protocol/errors.ts';
import type { Clock } from '../../../protocol/ports/clock.ts';
import { highest } from '../../../protocol/ports/limits.ts';
import type { Log } from '../../../protocol/ports/log.ts';
import { declareLimit, type Limit, type Metrics } from '../../../protocol/ports/metrics.ts';
import { type Claim, FairQueue } from '../../platform/fair-queue.ts';
import { endToEnd, type Fields, forEachLine, trailingFields } from '../semantics/fields.ts';
import { hasEvents } from '../semantics/media-types.ts';
import type { Tunnel } from './call.ts';
import { OriginDialer } from './dialer.ts';
import { GrpcSessions } from './grpc-sessions.ts';
import { type Lifetimes, OriginPools } from './pools.ts';
import { requestUpgrade } from './upgrade.ts';

/** The network of requests without a client, such as copies and refreshes. */
export const OWN_NETWORK = 'self';
/** Maximum number of origins with a connection pool. The oldest pool is closed first. */
const POOLS_MAX = 256;
/** Maps undici and system error codes to a Presage code and a Proxy-Status error type (RFC 9209 §2.3). */
const CAUSES: Readonly<Record<string, readonly [code: ErrorCode, proxyStatus: string]>> = {
  UND_ERR_HEADERS_TIMEOUT: ['ORIGIN_TIMEOUT', 'http_response_timeout'],
  ERR_HTTP2_ERROR: ['ORIGIN_PROTOCOL', 'http_protocol_error'],
  UND_ERR_HEADERS_OVERFLOW: ['ORIGIN_PROTOCOL', 'http_response_header_section_size'],
  UND_ERR_RES_CONTENT_LENGTH_MISMATCH: ['ORIGIN_PROTOCOL', 'http_response_incomplete'],
  UND_ERR_SOCKET: ['ORIGIN_UNREACHABLE', 'connection_terminated'],
  ECONNRESET: ['ORIGIN_UNREACHABLE', 'connection_terminated'],
  EPIPE: ['ORIGIN_UNREACHABLE', 'connection_terminated'],
  ECONNREFUSED: ['ORIGIN_UNREACHABLE', 'connection_refused'],
  ETIMEDOUT: ['ORIGIN_TIMEOUT', 'connection_timeout'],
  ENOTFOUND: ['ORIGIN_UNREACHABLE', 'dns_error'],
  EAI_AGAIN: ['ORIGIN_UNREACHABLE', 'dns_error'],
  EHOSTUNREACH: ['ORIGIN_UNREACHABLE', 'destination_ip_unroutable'],
  ENETUNREACH: ['ORIGIN_UNREACHABLE', 'destination_ip_unroutable'],
};

export interface OriginOptions extends Lifetimes {
  /** Maximum number of concurrent requests per origin, without tunnels, event streams and gRPC calls. */
  readonly connections: number;
  /** Maximum number of queued requests per origin. Further requests throw `ORIGIN_BUSY`. */
  readonly queue: number;
  /** Maximum time for DNS, TCP and TLS together, real ms. */
  readonly connectTimeoutMs: number;
  /** Maximum wait for a free connection, and again for the response head of a dispensable request, real ms. */
  readonly responseTimeoutMs: number;
  /** Maximum wait for the response head of any other request, real ms. */
  readonly passTimeoutMs: number;
  /** Maximum pause within a body, real ms. */
  readonly bodyTimeoutMs: number;
}

const ORIGIN_DEFAULTS: OriginOptions = {
  connections: 256,
  queue: 4096,
  connectTimeoutMs: 5_000,
  responseTimeoutMs: 15_000,
  passTimeoutMs: 60_000,
  bodyTimeoutMs: 60_000,
  keepAliveMs: 60_000,
  maxAgeMs: 60_000,
};

export interface OriginRequest {
  readonly site: Site;
  readonly method: string;
  /** Path and query. */
  readonly path: string;
  /** Value of Host, unless the site sets `originHost`. */
  readonly host: string;
  readonly headers: Fields;
  readonly body?: Readable;
  /** Protocols to which the origin may switch. */
  readonly upgrade?: readonly string[];
  /** Whether to use HTTP/2 without timeouts. The caller must limit such requests, and end them with `signal`. */
  readonly isGrpc?: boolean;
  /** Whether no client depends on the response, because none waits or a stale one may be served. */
  readonly isDispensable?: boolean;
  readonly signal?: AbortSignal;
  /** The client network or peer whose share of the connections the request uses. By default, that of this PoP. */
  readonly network?: string;
  /** Called if the request has to wait for a connection. */
  readonly queued?: (claim: Claim) => void;
  /** Receives interim responses (1xx other than 100 and 101). */
  readonly interim?: (status: number, headers: Fields) => void;
}

export interface OriginResponse {
  readonly status: number;
  /** End-to-end fields, names in lower case. */
  readonly headers: Fields;
  /** Occupies a connection until it is read or destroyed. */
  readonly body: Readable;
  /** Set if the origin has switched protocols. */
  readonly tunnel?: Tunnel;
  /** Returns the trailers that may be forwarded. Call it after reading the complete body. */
  readonly trailers: () => Fields;
  /** Content-Length, if the origin sent it. */
  readonly length: number | undefined;
  /**
   * Whether the body is chunked or has a Content-Length. Other bodies are never stored, because truncation cannot be
   * detected.
   */
  readonly framed: boolean;
  /** Real Unix ms. */
  readonly requestedAt: number;
  readonly receivedAt: number;
}

/**
 * Sends requests to origins over persistent connections. `fetch` throws `ORIGIN_UNREACHABLE`, `ORIGIN_TIMEOUT`,
 * `ORIGIN_BUSY`, `ORIGIN_TLS`, `ORIGIN_PROTOCOL` or `CANCELLED`. The only retry is that of `OriginPools`.
 */
export interface OriginClient {
  fetch(request: OriginRequest): Promise<OriginResponse>;
  close(): Promise<void>;
}

export function createOrigin(
  options: Partial<OriginOptions>,
  deps: { readonly clock: Clock; readonly log: Log; readonly metrics: Metrics },
): OriginClient {
  return new PooledOrigin({ ...ORIGIN_DEFAULTS, ...options }, deps);
}

interface OriginPool {
  readonly dialer: OriginDialer;
  readonly pool: OriginPools;
  readonly grpc: GrpcSessions;
  readonly basePath: string;
  readonly queue: FairQueue;
}

class PooledOrigin implements OriginClient {
  readonly #options: OriginOptions;
  readonly #deps: { readonly clock: Clock; readonly log: Log; readonly metrics: Metrics };
  readonly #pools = new BoundedMap<string, OriginPool>(POOLS_MAX);
  readonly #limits: Readonly<Record<'connections' | 'queue' | 'wait', Limit>>;

  constructor(options: OriginOptions, deps: { clock: Clock; log: Log; metrics: Metrics }) {
    this.#options = options;
    this.#deps = deps;
    const busiest = (use: 'active' | 'waiting') => () =>
      highest(this.#pools.values(), ({ queue }) => queue[use]);
    this.#limits = {
      connections: declareLimit(deps.metrics, 'origin.connections', {
        max: options.connections,
        used: busiest('active'),
      }),
      queue: declareLimit(deps.metrics, 'origin.queue', { max: options.queue, used: busiest('waiting') }),
      wait: declareLimit(deps.metrics, 'origin.wait', { max: options.responseTimeoutMs }),
    };
  }

  async fetch(request: OriginRequest): Promise<OriginResponse> {
    const pool = this.#poolOf(request.site.origin);
    if (request.isGrpc) return this.#attempt(pool, request);
    const { release } = await this.#claim(pool.queue, request);
    try {
      const response = await this.#send(pool, request);
      const isEndless = hasEvents(response.headers);
      abortIfSilent(response.body, this.#options.bodyTimeoutMs);
      // Event streams have their own limit. Otherwise, a few hundred subscribers would block all misses.
      if (isEndless || response.body.destroyed) release();
      else response.body.once('close', release);
      return response;
    } catch (error) {
      release();
      throw error;
    }
  }

  /** Waits for a connection. Throws `ORIGIN_BUSY` or `CANCELLED`. */
  async #claim(queue: FairQueue, { network = OWN_NETWORK, signal, queued }: OriginRequest): Promise<Claim> {
    if (signal?.aborted) throw new PresageError('CANCELLED');
    const hasSlot = queue.hasSlotFor(network);
    const { promise: granted, resolve, reject } = Promise.withResolvers<void>();
    const claim = queue.claim(network, resolve);
    if (!claim) throw busy(this.#limits.queue);
    if (hasSlot) return claim;
    const { connections, wait } = this.#limits;
    connections.reject();
    const queuedAt = this.#deps.clock.monotonic();
    const cancelDeadline = this.#deps.clock.after(wait.max, () => reject(busy(wait)));
    const leave = () => reject(new PresageError('CANCELLED'));
    signal?.addEventListener('abort', leave);
    try {
      queued?.(claim);
      await granted;
      return claim;
    } catch (error) {
      claim.release();
      throw error;
    } finally {
      wait.record(this.#deps.clock.monotonic() - queuedAt);
      cancelDeadline();
      signal?.removeEventListener('abort', leave);
    }
  }

  async #send(pool: OriginPool, request: OriginRequest): Promise<OriginResponse> {
    const started = this.#deps.clock.monotonic();
    try {
      return await this.#attempt(pool, request);
    } finally {
      const seconds = (this.#deps.clock.monotonic() - started) / 1000;
      this.#deps.metrics.observe('origin_response_seconds', seconds);
    }
  }

  async close(): Promise<void> {
    const pools = [...this.#pools.values()];
    this.#pools.clear();
    for (const { grpc } of pools) grpc.destroy();
    await Promise.all(pools.map(({ pool }) => pool.end('destroy')));
  }

  async #attempt(pool: OriginPool, request: OriginRequest): Promise<OriginResponse> {
    const { clock, metrics } = this.#deps;
    const requestedAt = clock.now();
    const flat: string[] = ['host', request.site.originHost ?? request.host];
    for (const [name, value] of request.headers) flat.push(name, value);
    const call = {
      method: request.method,
      path: pool.basePath + request.path,
      headers: flat,
      body: request.body ?? null,
      signal: request.signal ?? null,
      responseHeaders: 'raw' as const,
      headersTimeout: request.isDispensable ? this.#options.responseTimeoutMs : this.#options.passTimeoutMs,
      // The dialer chooses the name for TLS. Without a constant here, undici would reconnect for each other Host.
      servername: pool.dialer.url.hostname,
      ...(request.interim && { onInfo: forwardInterim(request.interim) }),
    };
    try {
      const response = request.upgrade
        ? await requestUpgrade(pool.dialer, call, request.upgrade, call.headersTimeout)
        : await (request.isGrpc ? pool.grpc : pool.pool).request(call);
      // undici's types ignore `responseHeaders: 'raw'`.
      const raw = response.headers as unknown as string[];
      const { length, chunked } = framing(raw);
      response.body.on('error', ignore);
      // Without `pause`, the listener would start the flow before the caller reads.
      response.body.pause().on('data', ({ length: bytes }: Buffer) => {
        metrics.count('origin_bytes_total', { site: request.site.id }, bytes);
      });
      metrics.count('origin_responses_total', {
        class: `${Math.floor(response.statusCode / 100)}xx`,
      });
      return {
        status: response.statusCode,
        headers: endToEnd(raw),
        body: response.body,
        ...('tunnel' in response && { tunnel: response.tunnel }),
        trailers: () => trailingFields(response.trailers),
        length,
        framed: chunked || length !== undefined,
        requestedAt,
        receivedAt: clock.now(),
      };
    } catch (error) {
      const failure = originError(error, request.signal?.aborted === true);
      if (failure.code !== 'CANCELLED') {
        metrics.count('origin_failures_total', { code: failure.code });
        this.#deps.log.debug('origin request failed', {
          origin: request.site.origin,
          reason: failure.message,
        });
      }
      throw failure;
    }
  }

  #poolOf(base: string): OriginPool {
    const known = this.#pools.get(base);
    if (known) return known;
    const url = new URL(base);
    const dialer = new OriginDialer(url, this.#options.connectTimeoutMs);
    const created: OriginPool = {
      dialer,
      pool: new OriginPools(dialer, this.#options, this.#deps.clock),
      grpc: new GrpcSessions(dialer, this.#options),
      basePath: url.pathname === '/' ? '' : url.pathname.replace(/\/$/, ''),
      queue: new FairQueue(this.#options.connections, this.#options.queue),
    };
    for (const [, { pool }] of this.#pools.set(base, created)) void pool.end('close').catch(ignore);
    return created;
  }
}

/** Destroys a body if its reader waits for `timeoutMs`. */
function abortIfSilent(body: Readable, timeoutMs: number): void {
  if (body.destroyed) return;
  const timer = setTimeout(() => {
    if (body.readableLength > 0) timer.refresh();
    else
      body.destroy(new PresageError('ORIGIN_TIMEOUT', undefined, { proxyStatus: 'connection_read_timeout' }));
  }, timeoutMs).unref();
  body.on('data', () => timer.refresh()).once('close', () => clearTimeout(timer));
}

/** Counts a rejection, and returns its error. */
function busy(limit: Limit): PresageError {
  limit.reject();
  return new PresageError('ORIGIN_BUSY', undefined, { proxyStatus: 'connection_limit_reached' });
}

/** Converts the failure of an origin request. `data.proxyStatus` is the error type of RFC 9209. */
function originError(error: unknown, aborted: boolean): PresageError {
  if (error instanceof PresageError) return error;
  if (aborted) return new PresageError('CANCELLED', undefined, {}, error);
  const raw = error as NodeJS.ErrnoException;
  const cause = raw.code === undefined ? undefined : CAUSES[raw.code];
  if (cause)
    return new PresageError(cause[0], `${cause[1]}: ${raw.message}`, { proxyStatus: cause[1] }, error);
  const parser = raw.name === 'HTTPParserError' || raw.code?.startsWith('HPE_') === true;
  const proxyStatus = parser ? 'http_protocol_error' : 'destination_unavailable';
  return new PresageError(
    parser ? 'ORIGIN_PROTOCOL' : 'ORIGIN_UNREACHABLE',
    `${proxyStatus}: ${raw.message ?? String(error)}`,
    { proxyStatus },
    error,
  );
}

const ignore = (): void => undefined;

/** Skips 100, which concerns only the origin connection, and 101, which would switch protocols. */
const forwardInterim =
  (interim: NonNullable<OriginRequest['interim']>) =>
  (info: { statusCode: number; headers: unknown }): void => {
    // undici's types ignore `responseHeaders: 'raw'`.
    if (info.statusCode > 101) interim(info.statusCode, endToEnd(info.headers as string[]));
  };

function framing(raw: readonly string[]): { length: number | undefined; chunked: boolean } {
  let length: number | undefined;
  let chunked = false;
  forEachLine(raw, (name, value) => {
    if (name.length === 14 && name.toLowerCase() === 'content-length') length = Number(value);
    else if (name.length === 17 && name.toLowerCase() === 'transfer-encoding') chunked = true;
  });
  return { length: Number.isSafeInteger(length) ? length : undefined, chunked };
}
