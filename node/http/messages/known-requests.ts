import type { Socket } from 'node:net';
import { BoundedMap } from '../../../protocol/bounded-map.ts';
import { PreparedResponse } from './prepared-response.ts';

/** Maximum size of a memoized request, bytes. Longer requests are parsed each time. */
export const KNOWN_BYTES_MAX = 1024;
/** Maximum number of memoized requests, about 2 KB each. */
const REQUESTS_MAX = 2_048;

/** The head of a well-formed request. */
export interface FastRequest {
  readonly method: string;
  readonly url: string;
  /** `[name, value, …]`, over HTTP/2 with the pseudo-headers. */
  readonly rawHeaders: readonly string[];
  readonly httpVersionMajor: number;
  /** The complete head as one string, unless it is too long to memoize. */
  readonly text: string | undefined;
  /** Belongs to `Receive`. If a hit sets it, this object also represents later requests with the same text. */
  memo: unknown;
}

/**
 * Returns the response if a bodiless request is a hit in memory, and counts it as served. Any other result goes to the
 * slow path with the request, which then need not be parsed again. Must not throw.
 */
export type Receive = (request: FastRequest, socket: Socket) => PreparedResponse | object | undefined;

/** Memoizes the requests that were hits, because many clients send exactly the same ones. */
export class KnownRequests {
  readonly #byText = new BoundedMap<string, FastRequest>(REQUESTS_MAX);
  readonly #receive: Receive;

  constructor(receive: Receive) {
    this.#receive = receive;
  }

  get(text: string): FastRequest | undefined {
    return this.#byText.get(text);
  }

  /** See `Receive`. */
  receive(request: FastRequest, socket: Socket): ReturnType<Receive> {
    const isNew = request.memo === undefined;
    const received = this.#receive(request, socket);
    if (
      isNew &&
      received instanceof PreparedResponse &&
      request.memo !== undefined &&
      request.text !== undefined
    )
      this.#byText.set(request.text, request);
    return received;
  }
}
