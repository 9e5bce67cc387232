import type { Readable } from 'node:stream';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { Settings } from '../../../protocol/cluster/charter/rule-settings.ts';
import type { SlotClaim } from '../../platform/fair-queue.ts';
import type { SharedCounts } from '../../platform/shared-counts.ts';
import type { Signal } from '../messages/cancellation.ts';
import type { OriginBody } from '../messages/origin-body.ts';
import type { Attendance, Tunnel } from '../messages/origin-call.ts';
import type { SignIn } from '../messages/sign-in.ts';
import type { Stopwatch } from '../messages/stopwatch.ts';
import type { Fields } from '../semantics/fields.ts';
import type { OriginOptions } from './options.ts';

/** The network of background requests, such as prefetches and refreshes. */
export const OWN_NETWORK = 'self';

export interface OriginRequest {
  readonly site: Site;
  readonly method: string;
  /** Path and query. */
  readonly path: string;
  /** The settings for the client's URL. By default, those for `host` and `path`. */
  readonly settings?: Settings;
  /** The host that the client has requested. It is the value of Host, unless `originHost` is set. */
  readonly host: string;
  readonly headers: Fields;
  readonly body?: Readable | undefined;
  /** Protocols to which the origin may switch. */
  readonly upgrade?: readonly string[] | undefined;
  /** Whether to use HTTP/2 without timeouts. The caller must limit such requests, and end them with `signal`. */
  readonly isGrpc?: boolean | undefined;
  /** Whether no client waits for the response, so that the shorter timeout applies. */
  readonly isDispensable?: boolean | undefined;
  /** Set if a stale response may be served. Called when the shorter timeout is over, while the request goes on. */
  readonly onLate?: (() => void) | undefined;
  /** Set if the response is meant for the store. The caller checks the version of a slice. */
  readonly fills?: 'resource' | 'slice' | undefined;
  /** Whether the validator of a response with these fields still names its bytes. Without it, only a comparison continues a body. */
  readonly trustsValidator?: ((response: Fields) => boolean) | undefined;
  /** Whether a client's request is passed on; see `OriginOptions.passConnections`. */
  readonly isPassed?: boolean | undefined;
  readonly signal?: Signal | undefined;
  /** Set if the request must use a connection that belongs to its client. */
  readonly signIn?: SignIn | undefined;
  /** The client network or peer whose share of the connections the request uses. By default, that of this PoP. */
  readonly network?: string | undefined;
  /** That of the client whose request this is. */
  readonly stopwatch?: Stopwatch | undefined;
  /** Called if the request has to wait for a connection. */
  readonly queued?: ((claim: SlotClaim) => void) | undefined;
  readonly attendance?: Attendance | undefined;
  /** Receives interim responses other than 101. 100 is among them only if the request has a body. */
  readonly interim?: ((status: number, headers: Fields) => void) | undefined;
}

export interface OriginResponse {
  readonly status: number;
  /** The status that the origin sent, if a stored body has completed its 304. */
  readonly sentStatus?: number | undefined;
  /** End-to-end fields, names in lower case. */
  readonly headers: Fields;
  /** Occupies a connection until it is read or destroyed. */
  readonly body: OriginBody;
  /** Set if the origin has switched protocols. */
  readonly tunnel?: Tunnel | undefined;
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
  /** The age at `receivedAt` if a parent has already computed it, seconds. */
  readonly age?: number | undefined;
  /** Time from writing the request to this head, ms. It leaves out the wait for a connection, and the handshakes. */
  readonly firstByteMs?: number | undefined;
}

export type OriginHead = Pick<OriginResponse, 'status' | 'headers' | 'receivedAt'>;

/** How the last requests to some origins have ended. A further one to `hanging` origins would probably time out. */
export type Condition = 'well' | 'failing' | 'hanging';

/**
 * Sends requests to origins; `client.ts` lists the steps. `fetch` throws `ORIGIN_*`, `CANCELLED`, or `HTTP_FORBIDDEN` for
 * a request that must not get the credentials of this PoP.
 */
export interface OriginClient {
  fetch(request: OriginRequest): Promise<OriginResponse>;
  /** See `OriginHealth.conditionOf`. */
  conditionOf(origins: readonly string[]): Condition;
  /** Whether this thread has the address of an origin, or of its proxy, even if the resolver fails. If not, it looks it up. */
  canDial(origin: string): boolean;
  /**
   * Shares the limit of connections with clients in other threads, and returns their options. Returns `undefined` if all
   * requests must come from this one, because they are traced.
   */
  share(counts: SharedCounts): OriginOptions | undefined;
  close(): Promise<void>;
}
