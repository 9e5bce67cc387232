import { Pool } from 'undici';
import type { Clock } from '../../../protocol/ports/clock.ts';
import { FIELDS_BYTES_MAX } from '../../../protocol/wire/http-metadata.ts';
import type { RawResponse } from './call.ts';
import type { OriginDialer } from './dialer.ts';
import { dispatch, type PooledCall } from './dispatch.ts';
import type { Lifetimes } from './options.ts';
import { failedOnReuse, repairingConnector } from './response-head.ts';

/** Methods that may be sent again (RFC 9110 §9.2.1). */
const SAFE = new Set(['GET', 'HEAD', 'OPTIONS', 'PROPFIND', 'REPORT', 'SEARCH']);
/** Idle time that an origin is trusted to allow if it states none, real ms. gunicorn closes after 2 s. */
const BRIEF_MS = 1_500;
/** How long requests that cannot be repeated get new connections after one has failed on a used one, real ms. */
const WARY_MS = 10 * 60_000;

/**
 * The HTTP/1.1 connections to one origin. A request may race with the close of a used connection. If it is safe, it is
 * then repeated on a new one (RFC 9112 §9.3.1). Any other avoids connections that have been idle for long.
 */
export class OriginPools {
  readonly #clock: Clock;
  readonly #pools: Readonly<Record<'lasting' | 'brief' | 'unused', Pool>>;
  /** Monotonic ms. */
  #waryUntil = Number.NEGATIVE_INFINITY;

  constructor(dialer: OriginDialer, { keepAliveMs, maxAgeMs }: Lifetimes, clock: Clock) {
    const pool = (idleMs: number) =>
      new Pool(dialer.url.origin, {
        // The caller limits the connections, and the pauses.
        connections: null,
        bodyTimeout: 0,
        pipelining: 1,
        allowH2: false,
        keepAliveTimeout: Math.min(idleMs, keepAliveMs),
        keepAliveMaxTimeout: keepAliveMs,
        clientTtl: maxAgeMs,
        maxHeaderSize: FIELDS_BYTES_MAX,
        connect: repairingConnector(dialer),
      });
    this.#clock = clock;
    this.#pools = { lasting: pool(keepAliveMs), brief: pool(BRIEF_MS), unused: pool(BRIEF_MS) };
  }

  async request(call: PooledCall): Promise<RawResponse> {
    const { lasting, brief, unused } = this.#pools;
    const isRepeatable = SAFE.has(call.method) && !call.body;
    const onNewConnection = () => dispatch(unused, call, true);
    if (!isRepeatable && this.#clock.monotonic() < this.#waryUntil) return onNewConnection();
    try {
      return await dispatch(isRepeatable ? lasting : brief, call);
    } catch (error) {
      if (!failedOnReuse(error)) throw error;
      if (isRepeatable) return onNewConnection();
      this.#waryUntil = this.#clock.monotonic() + WARY_MS;
      throw error;
    }
  }

  /** `close` lets the requests in progress finish. */
  async end(how: 'close' | 'destroy'): Promise<void> {
    await Promise.all(Object.values(this.#pools).map((pool) => pool[how]()));
  }
}
