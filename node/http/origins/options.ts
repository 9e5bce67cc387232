import type { Lifetimes } from './http1/pool.ts';
import type { ProxyOptions } from './proxy-login.ts';

export interface OriginOptions extends Lifetimes {
  /** Maximum number of concurrent requests per origin, without tunnels, event streams and gRPC calls. */
  readonly connections: number;
  /** The same for passed requests, which may be long polls. With 0, they count among `connections`. */
  readonly passConnections: number;
  /** The open files that `connections` may take for all origins together. One origin gets at most half. */
  readonly files: number;
  /** Maximum number of idle connections per origin that belong to a sign-in. */
  readonly boundConnections: number;
  /** Maximum time for DNS, TCP and TLS together, real ms. */
  readonly connectTimeoutMs: number;
  /** Maximum wait of a dispensable request for a free connection, and again for the response head, real ms. */
  readonly responseTimeoutMs: number;
  /** The same for any other request, real ms. */
  readonly passTimeoutMs: number;
  /** Maximum pause within a body, real ms. */
  readonly bodyTimeoutMs: number;
  readonly proxy?: ProxyOptions | undefined;
}

export const ORIGIN_DEFAULTS: OriginOptions = {
  connections: 4_096,
  passConnections: 0,
  files: Number.POSITIVE_INFINITY,
  boundConnections: 128,
  connectTimeoutMs: 5_000,
  responseTimeoutMs: 15_000,
  passTimeoutMs: 60_000,
  bodyTimeoutMs: 60_000,
  keepAliveMs: 60_000,
  maxAgeMs: 3_600_000,
};
