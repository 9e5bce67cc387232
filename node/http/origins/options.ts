import type { Lifetimes } from './http1/pool.ts';

export interface OriginOptions extends Lifetimes {
  /** Maximum number of concurrent requests per origin, without tunnels, event streams and gRPC calls. */
  readonly connections: number;
  /** The same for passed requests, which may be long polls. With 0, they count among `connections`. */
  readonly passConnections: number;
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

export const ORIGIN_DEFAULTS: OriginOptions = {
  connections: 256,
  passConnections: 0,
  queue: 4096,
  connectTimeoutMs: 5_000,
  responseTimeoutMs: 15_000,
  passTimeoutMs: 60_000,
  bodyTimeoutMs: 60_000,
  keepAliveMs: 60_000,
  maxAgeMs: 3_600_000,
};
