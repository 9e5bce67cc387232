import type { Socket } from 'node:net';
import type { PreparedResponse } from './prepared-response.ts';
import type { Arrival } from './stopwatch.ts';

/** The head of a well-formed request. */
export interface FastRequest {
  readonly method: string;
  readonly url: string;
  /** `[name, value, …]`, over HTTP/2 with the pseudo-headers. */
  readonly rawHeaders: readonly string[];
  readonly httpVersionMajor: number;
  /** See `HttpRequest.arrival`. */
  readonly arrival?: Arrival;
}

/**
 * Returns the response if a bodiless request is a hit in memory, and counts it as served. Any other result goes to the
 * slow path with the request, which then need not be parsed again. Must not throw.
 */
export type Receive = (request: FastRequest, socket: Socket) => PreparedResponse | object | undefined;
