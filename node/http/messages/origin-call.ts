import type { Socket } from 'node:net';
import type { Readable } from 'node:stream';
import type { Signal } from './cancellation.ts';
import type { WholeBody } from './origin-body.ts';
import type { SignIn } from './sign-in.ts';

/** A request as it is sent to an origin. */
export interface OriginCall {
  readonly method: string;
  readonly path: string;
  /** `[name, value, …]`, including Host. */
  readonly headers: readonly string[];
  readonly body: Readable | null;
  readonly signal: Signal | null;
  /** Protocols to which the origin may switch. */
  readonly upgrade?: readonly string[] | undefined;
  readonly signIn?: SignIn | undefined;
}

/** The clients of a request that may go on without them. */
export interface Attendance {
  /** Aborts when all have left before the response head. */
  readonly deserted: Signal;
  /** Called when the request is written to a connection. */
  sent(): void;
}

/** A connection that has switched to another protocol. */
export interface Tunnel {
  readonly socket: Socket;
  readonly protocol: string;
}

/** A response as it was received. */
export interface RawResponse {
  readonly statusCode: number;
  readonly headers: string[];
  readonly body: Readable | WholeBody;
  /** Complete when the body has ended. */
  readonly trailers: Record<string, string | string[]>;
  readonly tunnel?: Tunnel | undefined;
  /** See `OriginResponse.firstByteMs`. */
  readonly firstByteMs?: number;
}
