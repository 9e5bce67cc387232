import { declareLimit, type Limit, type Metrics } from '../../../protocol/core/ports/metrics.ts';

/** Maximum time for a client to send the header section, real ms. */
export const HEADERS_TIMEOUT_MS = 10_000;

/** The time limits of client connections, real ms. */
export type Timeouts = Readonly<Record<'head' | 'idle', Limit>>;

export const declareTimeouts = (metrics: Metrics, idleMs: number): Timeouts => ({
  head: declareLimit(metrics, 'connection.head', { max: Math.min(HEADERS_TIMEOUT_MS, idleMs) }),
  idle: declareLimit(metrics, 'connection.idle', { max: idleMs }),
});
