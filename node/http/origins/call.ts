import type { Socket } from 'node:net';
import type { Readable } from 'node:stream';

/** A request as it is sent to an origin, in the form that undici takes. */
export interface OriginCall {
  readonly method: string;
  readonly path: string;
  /** `[name, value, …]`, including Host. */
  readonly headers: readonly string[];
  readonly body: Readable | null;
  readonly signal: AbortSignal | null;
}

/** A connection that has switched to another protocol. */
export interface Tunnel {
  readonly socket: Socket;
  readonly protocol: string;
}

/** A response in the form that undici returns. */
export interface RawResponse {
  readonly statusCode: number;
  readonly headers: string[];
  readonly body: Readable;
  /** Complete when the body has ended. */
  readonly trailers: Record<string, string | string[]>;
  readonly tunnel?: Tunnel;
}
