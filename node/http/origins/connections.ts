import { isIP } from 'node:net';
import { Readable } from 'node:stream';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import { highest } from '../../../protocol/core/ports/limits.ts';
import { declareLimit, type Limit } from '../../../protocol/core/ports/metrics.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import { FairQueue, type SlotClaim } from '../../platform/fair-queue.ts';
import type { EventLoop, Io } from '../../platform/io.ts';
import { hostOf, type OutgoingProxy } from '../../platform/outgoing-proxy.ts';
import { resolverOf } from '../../platform/resolver.ts';
import { type SharedCounts, UNSHARED } from '../../platform/shared-counts.ts';
import type { RawResponse } from '../messages/origin-call.ts';
import { waitInLine } from '../messages/stopwatch.ts';
import { endToEnd, type Fields, firstOf, forEachLine, trailingFields } from '../semantics/fields.ts';
import { hasEvents } from '../semantics/media-types.ts';
import { parseContentRange } from '../semantics/ranges.ts';
import type { Attempt, Send, Server } from './attempt.ts';
import { OriginDialer } from './dialer.ts';
import { originError } from './failures.ts';
import { GrpcSessions } from './grpc-sessions.ts';
import { Http1Pool } from './http1/pool.ts';
import { PulledBody } from './http1/pulled-body.ts';
import type { OriginOptions } from './options.ts';
import { type OriginRequest, type OriginResponse, OWN_NETWORK } from './origin.ts';

/** Maximum number of servers with a connection pool: two for each of 1,000 sites. The oldest pool is closed first. */
const POOLS_MAX = 2_048;

type Deps = Pick<World, 'clock' | 'log' | 'metrics'>;

interface OriginPool {
  readonly key: string;
  readonly isProxied: boolean;
  readonly pool: Http1Pool;
  readonly grpc: GrpcSessions;
  readonly queue: FairQueue;
  readonly passes: FairQueue;
}

/** Sends requests over persistent connections. The only retry is that of `Http1Pool`. */
export class ServerConnections {
  readonly #options: OriginOptions;
  readonly #deps: Deps;
  readonly #io: Io;
  readonly #proxy: OutgoingProxy | undefined;
  readonly #pools = new BoundedMap<string, OriginPool>(POOLS_MAX);
  readonly #limits: Readonly<Record<'connections' | 'passes' | 'wait' | 'bound', Limit>>;
  /** Shares the open files between the servers, so that a few that hang cannot use them up. */
  readonly #files: FairQueue;
  readonly #leaveProxy: (() => void) | undefined;
  #shared = UNSHARED;

  constructor(options: OriginOptions, deps: Deps, io: Io, proxy?: OutgoingProxy) {
    this.#io = io;
    this.#proxy = proxy;
    this.#leaveProxy = proxy?.whenFull(() => this.#closeIdleTunnels());
    this.#options = options;
    this.#deps = deps;
    this.#files = new FairQueue(options.files);
    const busiest = (use: (pool: OriginPool) => number) => () => highest(this.#pools.values(), use);
    this.#limits = {
      connections: declareLimit(deps.metrics, 'origin.connections', {
        max: options.connections,
        used: busiest(({ queue }) => queue.active),
      }),
      passes: declareLimit(deps.metrics, 'origin.passes', {
        max: options.passConnections || options.connections,
        used: busiest(({ passes }) => passes.active),
      }),
      wait: declareLimit(deps.metrics, 'origin.wait', { max: options.passTimeoutMs }),
      bound: declareLimit(deps.metrics, 'origin.bound', {
        max: options.boundConnections,
        used: () => highest(this.#pools.values(), ({ pool }) => pool.bound.size),
      }),
    };
  }

  /** Counts the requests to each server together with those of other threads from now on. */
  share(counts: SharedCounts): void {
    this.#shared = counts;
    for (const [key, { queue, passes }] of this.#pools) {
      counts.add(key, queue.active);
      counts.add(`${key} passes`, passes.active);
    }
  }

  readonly fetch: Send = async (request) => {
    const pool = this.#poolOf(request.server);
    if (request.isGrpc) return this.#attempt(pool, request);
    if (request.signal?.aborted) throw new PresageError('CANCELLED');
    const { network = OWN_NETWORK, queued } = request;
    const hasOwnLimit = this.#hasOwnLimit(request);
    const queue = hasOwnLimit ? pool.passes : pool.queue;
    const slot = queue.take(network) ?? (await this.#wait(queue, network, request, queued));
    if (hasOwnLimit) return this.#occupy(pool, request, slot.release);
    let file: SlotClaim | undefined;
    const release = () => {
      file?.release();
      slot.release();
    };
    try {
      file = this.#files.take(pool.key) ?? (await this.#wait(this.#files, pool.key, request));
    } catch (error) {
      release();
      throw error;
    }
    return this.#occupy(pool, request, release);
  };

  /** Returns the maximum wait for a connection, and again for the response head, real ms. */
  #timeoutOf({ settings, isDispensable }: Attempt): number {
    const { responseTimeoutMs, passTimeoutMs } = this.#options;
    return settings.originTimeout ?? (isDispensable ? responseTimeoutMs : passTimeoutMs);
  }

  #hasOwnLimit({ isPassed }: OriginRequest): boolean {
    return isPassed === true && this.#options.passConnections > 0;
  }

  /** Sends a request, and releases its claim when the connection is free again. */
  #occupy(pool: OriginPool, request: Attempt, release: () => void): Promise<OriginResponse> {
    const { clock, metrics } = this.#deps;
    const startedAt = clock.monotonic();
    const observe = () => metrics.observe('origin_response_seconds', (clock.monotonic() - startedAt) / 1000);
    return this.#attempt(pool, request).then(
      (response) => {
        const { body } = response;
        observe();
        if (body instanceof Readable) abortIfSilent(this.#io, body, this.#options.bodyTimeoutMs);
        // Release an event stream's slot, or a few hundred subscribers would block all misses. It has its own limit.
        if (response.body.whole || body.destroyed || hasEvents(response.headers)) release();
        else body.once('close', release);
        return response;
      },
      (error) => {
        observe();
        release();
        throw error;
      },
    );
  }

  /** Waits for a slot in the line with this name. Throws `ORIGIN_BUSY` or `CANCELLED`. */
  async #wait(
    queue: FairQueue,
    name: string,
    request: Attempt,
    queued?: Attempt['queued'],
  ): Promise<SlotClaim> {
    const { clock } = this.#deps;
    const { signal, stopwatch } = request;
    const { connections, passes, wait } = this.#limits;
    const queuedAt = clock.monotonic();
    const inLine = { clock, signal, stopwatch, patienceMs: this.#timeoutOf(request) };
    let claim: SlotClaim | undefined;
    const end = await waitInLine('connection', inLine, (entered) => {
      (this.#hasOwnLimit(request) ? passes : connections).reject();
      claim = queue.claim(name, entered);
      queued?.(claim);
      return claim.release;
    });
    wait.record(clock.monotonic() - queuedAt);
    if (claim && end === 'entered') return claim;
    throw end === 'expired' ? busy(wait) : new PresageError('CANCELLED');
  }

  #closeIdleTunnels(): void {
    for (const { isProxied, pool, grpc } of this.#pools.values()) {
      if (!isProxied) continue;
      pool.closeIdle();
      grpc.closeIdle();
    }
  }

  async close(): Promise<void> {
    this.#leaveProxy?.();
    const pools = [...this.#pools.values()];
    this.#pools.clear();
    for (const { grpc, pool } of pools) {
      grpc.destroy();
      pool.destroy();
    }
  }

  async #attempt(pool: OriginPool, request: Attempt): Promise<OriginResponse> {
    const { clock } = this.#deps;
    const requestedAt = clock.now();
    const flat: string[] = ['host', request.host];
    for (const field of request.headers) flat.push(field[0], field[1]);
    const call = {
      method: request.method,
      path: request.path,
      headers: flat,
      body: request.body ?? null,
      signal: request.signal ?? null,
      upgrade: request.upgrade,
      signIn: request.signIn,
      headersTimeout: this.#timeoutOf(request),
      attendance: request.attendance,
      stopwatch: request.stopwatch,
      isForStore: request.fills !== undefined,
      onInfo: request.interim && forwardInterim(request.interim, request.body !== undefined),
    };
    let response: RawResponse;
    try {
      response = await (request.isGrpc ? pool.grpc : pool.pool).request(call);
    } catch (error) {
      throw this.#failure(request, error);
    }
    return this.#received(request, response, requestedAt);
  }

  #received(request: Attempt, response: RawResponse, requestedAt: number): OriginResponse {
    const { clock, metrics } = this.#deps;
    const { statusCode, headers: raw, body, tunnel } = response;
    const { length, chunked } = framing(raw);
    const count = ({ length: bytes }: Buffer) =>
      metrics.count('origin_bytes_total', { site: request.site.id }, bytes);
    // Without `pause`, the listener would start the flow before the caller reads.
    if (body instanceof Readable) body.on('error', ignore).pause().on('data', count);
    else if (body.whole.length > 0) count(body.whole);
    metrics.count('origin_responses_total', { class: `${Math.floor(statusCode / 100)}xx` });
    const headers = endToEnd(raw);
    return {
      status: statusCode === 200 && isPart(request, headers, length) ? 206 : statusCode,
      headers,
      body,
      tunnel,
      trailers: () => trailingFields(response.trailers),
      length,
      framed: chunked || length !== undefined,
      requestedAt,
      receivedAt: clock.now(),
      firstByteMs: response.firstByteMs,
    };
  }

  #failure({ signal, server }: Attempt, error: unknown): PresageError {
    const { metrics, log } = this.#deps;
    const failure = originError(error, signal?.aborted === true);
    if (failure.code !== 'CANCELLED') {
      metrics.count('origin_failures_total', { code: failure.code });
      log.debug('origin request failed', { origin: server.url, reason: failure.message });
    }
    return failure;
  }

  /** See `OriginClient.canDial`. */
  canDial(origin: string): boolean {
    const url = new URL(origin);
    const host = hostOf(this.#proxy?.covers(url) ? this.#proxy.url : url);
    const resolver = resolverOf(this.#io);
    if (isIP(host) || resolver.knows(host)) return true;
    resolver.lookUp(host);
    return false;
  }

  #poolOf(server: Server): OriginPool {
    // Key pools by TLS settings too, so that no request reuses a connection that was checked under other ones.
    const { url, tls, named } = server;
    const key = tls || named ? [url, named, tls?.name, tls?.ca].join(' ') : url;
    const known = this.#pools.get(key);
    if (known) return known;
    const dialer = new OriginDialer(server, this.#options.connectTimeoutMs, this.#io, this.#proxy);
    const queueOf = (name: string, slots: number) =>
      new FairQueue(slots, {
        add: (change) => this.#shared.add(name, change),
        elsewhere: () => this.#shared.elsewhere(name),
      });
    const created: OriginPool = {
      key,
      isProxied: dialer.isProxied,
      pool: new Http1Pool(dialer, this.#options, this.#deps.clock, this.#io, this.#limits.bound),
      grpc: new GrpcSessions(dialer, this.#options),
      queue: queueOf(key, this.#options.connections),
      passes: queueOf(`${key} passes`, this.#options.passConnections),
    };
    for (const [, { pool }] of this.#pools.set(key, created)) pool.close();
    return created;
  }
}

/** Some servers, such as rclone, send a range with status 200. It would be stored as the whole file. */
function isPart(request: Attempt, headers: Fields, length: number | undefined): boolean {
  const range = parseContentRange(firstOf(headers, 'content-range'));
  if (!range || firstOf(request.headers, 'range') === undefined) return false;
  return length === undefined || length === range.end - range.start;
}

/** Destroys a body if its reader waits for `timeoutMs`. */
function abortIfSilent(loop: EventLoop, body: Readable, timeoutMs: number): void {
  if (body.destroyed) return;
  const check = (): void => {
    if (body.readableLength > 0 || (body instanceof PulledBody && !body.isAwaited)) timer.refresh();
    else
      body.destroy(new PresageError('ORIGIN_TIMEOUT', undefined, { proxyStatus: 'connection_read_timeout' }));
  };
  const timer = loop.timer(timeoutMs, check).unref();
  for (const event of ['data', 'awaited']) body.on(event, () => timer.refresh());
  body.once('close', () => loop.cancel(timer));
}

/** Counts a rejection, and returns its error. */
function busy(limit: Limit): PresageError {
  limit.reject();
  return new PresageError('ORIGIN_BUSY', undefined, { proxyStatus: 'connection_limit_reached' });
}

const ignore = (): void => undefined;

/** Skips 101, which would switch protocols, and a 100 that has no body to ask for. */
const forwardInterim =
  (interim: NonNullable<OriginRequest['interim']>, hasBody: boolean) =>
  (status: number, raw: string[]): void => {
    if (status > 101 || (status === 100 && hasBody)) interim(status, endToEnd(raw));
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
