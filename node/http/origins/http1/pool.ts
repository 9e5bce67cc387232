import type { Socket } from 'node:net';
import { codeOf, PresageError } from '../../../../protocol/core/errors.ts';
import type { Clock } from '../../../../protocol/core/ports/clock.ts';
import type { Limit } from '../../../../protocol/core/ports/metrics.ts';
import type { EventLoop, Timer } from '../../../platform/io.ts';
import type { RawResponse } from '../../messages/origin-call.ts';
import { hasConnectionToken } from '../../messages/sign-in.ts';
import { BoundConnections } from './bound-connections.ts';
import { type ConnectionOwner, OriginConnection } from './connection.ts';
import { mayRepeat, PendingCall, type PooledCall } from './pending-call.ts';
import { type Serialized, serialize } from './request-writer.ts';

/** Idle time that an origin is trusted to allow if it states none, real ms. gunicorn closes after 2 s. */
const BRIEF_MS = 1_500;
/** Part of a stated idle time that is left unused, real ms. The origin began to count earlier. */
const MARGIN_MS = 2_000;
/** How long requests that cannot be repeated get new connections after one has failed on a used one, real ms. */
const WARY_MS = 10 * 60_000;
/** Interval at which expired connections are closed, real ms. */
const SWEEP_MS = 1_000;
/** Idle connections that survive a sweep. Those that a crowd has left behind would keep open files at both ends. */
const IDLE_MAX = 256;
/** Tunnels that may stay idle for longer than a sweep. Other PoPs may share the proxy, and cannot report that it is full. */
const IDLE_TUNNELS_MAX = 8;
/** Wait after which a new connection may be stuck at a busy origin, real ms. TCP repeats a dropped SYN after this time. */
const STUCK_MS = 1_000;
const REQUEUED = new PresageError('CANCELLED', 'another connection has become free');

export interface Lifetimes {
  /** Maximum idle time of a connection, real ms. The origin's Keep-Alive may shorten it. */
  readonly keepAliveMs: number;
  /** Age after which a connection gets no further request, real ms. */
  readonly maxAgeMs: number;
}

/** See `OriginDialer`. */
export interface Dialer {
  readonly isProxied: boolean;
  dial(protocol: 'http/1.1', deadline: AbortController): Promise<Socket>;
  isUnchangedSince(time: number): boolean;
}

/** A call that waits for a connection, which must not have been idle for `idleMs`, unless the origin allows it. */
interface Queued {
  readonly call: PendingCall;
  readonly serialized: Serialized;
  readonly idleMs: number;
}

/**
 * The HTTP/1.1 connections to one origin. A request may race with the close of a used connection. If it is safe, it is
 * then repeated on a new one (RFC 9112 §9.3.1). Any other avoids connections that have been idle for long.
 *
 * An origin with few workers leaves further connections in its backlog, and drops handshakes once that is full. So a
 * request that is stuck in its handshake takes the next free connection, and dials again while the origin answers others.
 * An idle connection may occupy a worker, so one is closed for each new connection that is stuck without a response.
 */
export class Http1Pool implements ConnectionOwner {
  readonly bound: BoundConnections;
  readonly #dialer: Dialer;
  readonly #lifetimes: Lifetimes;
  readonly #clock: Clock;
  readonly #loop: EventLoop;
  readonly #open = new Set<OriginConnection>();
  readonly #dialing = new Set<PendingCall>();
  /** The last one to be released is the first to be used, so that surplus ones expire. */
  readonly #idle: OriginConnection[] = [];
  readonly #queued: Queued[] = [];
  /** The calls that are stuck in their handshakes, oldest first. `requeue` gives the handshake up. */
  readonly #stuck = new Set<{ readonly idleMs: number; requeue(): void }>();
  /** The connections on which the origin has sent nothing yet, oldest first. */
  readonly #unheard = new Set<OriginConnection>();
  #reads = 0;
  #sweep: Timer | undefined;
  /** Monotonic ms. */
  #waryUntil = Number.NEGATIVE_INFINITY;
  #isClosing = false;

  constructor(dialer: Dialer, lifetimes: Lifetimes, clock: Clock, loop: EventLoop, bound: Limit) {
    this.bound = new BoundConnections(bound, loop);
    this.#dialer = dialer;
    this.#lifetimes = lifetimes;
    this.#clock = clock;
    this.#loop = loop;
  }

  /** Throws at once if the request is aborted or invalid. */
  request(request: PooledCall): Promise<RawResponse> {
    const { signIn } = request;
    const isRepeatable = mayRepeat(request);
    request.signal?.throwIfAborted();
    const { promise: response, resolve, reject } = Promise.withResolvers<RawResponse>();
    const onNewConnection = (): void => {
      const serialized = serialize(request, signIn !== undefined);
      void this.#dial(new PendingCall(request, this.#loop, { resolve, reject }), serialized);
    };
    const isWary = !isRepeatable && this.#clock.monotonic() < this.#waryUntil;
    // Use a one-off connection for an NTLM or Negotiate token from a rule or secret, which authenticates all of it.
    if (!signIn && (isWary || request.upgrade || hasConnectionToken(request.headers))) {
      onNewConnection();
      return response;
    }
    const serialized = serialize(request, true);
    const call = new PendingCall(request, this.#loop, {
      resolve,
      reject: (error, isReuseFailure) => {
        if (isReuseFailure && isRepeatable) return onNewConnection();
        if (isReuseFailure && !signIn) this.#waryUntil = this.#clock.monotonic() + WARY_MS;
        reject(error);
      },
    });
    const idleMs = isRepeatable ? this.#lifetimes.keepAliveMs : BRIEF_MS;
    this.#queue({ call, serialized, idleMs });
    return response;
  }

  #queue(queued: Queued): void {
    // Send after the event loop has read the idle connections, which may have ended or received stray bytes.
    if (this.#queued.push(queued) === 1) this.#loop.immediate(this.#sendQueued);
  }

  heard(connection: OriginConnection): void {
    this.#reads += 1;
    this.#unheard.delete(connection);
  }

  released(connection: OriginConnection): void {
    if (this.#isClosing) connection.destroy();
    else if (connection.signIn) this.bound.keep(connection, connection.signIn);
    else if (this.#hasExpired(connection, connection.releasedAt)) connection.destroy();
    else this.#idle.push(connection);
    this.#useIdle();
    this.#sweep ??= this.#loop.timer(SWEEP_MS, this.#closeExpired).unref();
  }

  closed(connection: OriginConnection): void {
    if (!this.#open.delete(connection)) return;
    this.bound.forget(connection);
    this.#unheard.delete(connection);
    const at = this.#idle.indexOf(connection);
    if (at >= 0) this.#idle.splice(at, 1);
  }

  /** Lets the requests in progress finish. */
  close(): void {
    this.#isClosing = true;
    this.bound.close();
    this.closeIdle();
  }

  closeIdle(): void {
    for (const connection of [...this.#idle]) connection.destroy();
  }

  destroy(): void {
    this.close();
    const error = new PresageError('CANCELLED', 'this PoP is stopping');
    for (const call of [...this.#queued.map(({ call }) => call), ...this.#dialing]) call.fail(error);
    for (const connection of this.#open) connection.destroy(error);
  }

  readonly #sendQueued = (): void => {
    const now = this.#loop.now();
    for (const queued of this.#queued.splice(0)) {
      const { call, serialized, idleMs } = queued;
      if (call.hasFailed) continue;
      const { signIn } = call.request;
      const connection = signIn ? this.bound.take(signIn) : this.#takeIdle(now, idleMs);
      if (connection) connection.send(call, serialized);
      else void this.#dial(call, serialized, signIn ? undefined : queued);
    }
  };

  /** Gives the idle connections that no queued call will take to stuck calls, or closes them for stuck connections. */
  #useIdle(): void {
    for (const { idleMs, requeue } of this.#stuck) {
      const spare = this.#idle.at(-1 - this.#queued.length);
      if (!spare || this.#hasExpired(spare, this.#loop.now(), idleMs)) break;
      requeue();
    }
    for (const connection of this.#unheard) {
      if (this.#idle.length <= this.#queued.length || this.#loop.now() - connection.openedAt < STUCK_MS)
        return;
      this.#unheard.delete(connection);
      this.#idle[0]?.destroy();
    }
  }

  #takeIdle(now: number, idleMs: number): OriginConnection | undefined {
    for (let last = this.#idle.at(-1); last; last = this.#idle.at(-1)) {
      if (this.#hasExpired(last, now)) last.destroy();
      else return this.#hasExpired(last, now, idleMs) ? undefined : this.#idle.pop();
    }
    return undefined;
  }

  #hasExpired(connection: OriginConnection, now: number, usualMs = this.#lifetimes.keepAliveMs): boolean {
    const { statedIdleMs, releasedAt, openedAt, isClosed } = connection;
    const { keepAliveMs, maxAgeMs } = this.#lifetimes;
    const idleMs = Math.min(keepAliveMs, statedIdleMs === undefined ? usualMs : statedIdleMs - MARGIN_MS);
    return (
      isClosed ||
      now - releasedAt >= idleMs ||
      now - openedAt >= maxAgeMs ||
      !this.#dialer.isUnchangedSince(openedAt)
    );
  }

  readonly #closeExpired = (): void => {
    const now = this.#loop.now();
    for (const connection of this.#idle.filter((one) => this.#hasExpired(one, now))) connection.destroy();
    for (const connection of this.#idle.slice(0, -IDLE_MAX)) connection.destroy();
    for (const tunnel of this.#dialer.isProxied ? this.#idle.slice(0, -IDLE_TUNNELS_MAX) : [])
      if (now - tunnel.releasedAt >= SWEEP_MS) tunnel.destroy();
    this.#useIdle();
    if (this.#idle.length > 0) this.#sweep?.refresh();
    else this.#sweep = undefined;
  };

  /** Sends a call on a new connection. `queued` is set if it may take a used one instead. Never rejects. */
  async #dial(call: PendingCall, serialized: Serialized, queued?: Queued): Promise<void> {
    let attempt = new AbortController();
    let isRequeued = false;
    const entry = queued && {
      idleMs: queued.idleMs,
      requeue: (): void => {
        isRequeued = true;
        leave();
        attempt.abort(REQUEUED);
        this.#queue(queued);
      },
    };
    const markStuck = (): void => {
      if (entry) this.#stuck.add(entry);
      this.#useIdle();
    };
    const stuck = this.#loop.timer(STUCK_MS, markStuck).unref();
    const leave = (): void => {
      this.#loop.cancel(stuck);
      if (entry) this.#stuck.delete(entry);
      this.#dialing.delete(call);
    };
    const until = this.#loop.now() + call.request.headersTimeout;
    this.#dialing.add(call);
    for (; ; attempt = new AbortController()) {
      const reads = this.#reads;
      try {
        const socket = await this.#dialer.dial('http/1.1', attempt);
        if (isRequeued || call.hasFailed) socket.destroy();
        else this.#connected(socket, call).send(call, serialized);
      } catch (error) {
        if (isRequeued) break;
        const isBusy = codeOf(error) === 'ORIGIN_TIMEOUT' && this.#reads > reads;
        if (isBusy && !call.hasFailed && this.#loop.now() < until) continue;
        call.fail(error);
      }
      break;
    }
    if (!isRequeued) leave();
  }

  #connected(socket: Socket, { request }: PendingCall): OriginConnection {
    const connection = new OriginConnection(socket, this, this.#loop, request.signIn);
    this.#open.add(connection);
    this.#unheard.add(connection);
    return connection;
  }
}
