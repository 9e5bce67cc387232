import { EventEmitter } from 'node:events';
import {
  type IncomingMessage,
  type ServerResponse,
  validateHeaderName,
  validateHeaderValue,
} from 'node:http';
import type { Edge } from '../../../node/http/edge.ts';

export interface ClientRequest {
  readonly host: string;
  /** Path and query. */
  readonly path: string;
  readonly method?: string;
  /** Raw headers other than Host, as `[name, value, …]`. */
  readonly headers?: readonly string[];
  readonly address: string;
}

/** A response as the client received it. `whole` is false if it was truncated. */
export interface ClientResponse {
  readonly status: number;
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
  readonly whole: boolean;
}

/** The part of `ServerResponse` that the edge uses, without backpressure. */
class Sink extends EventEmitter {
  headersSent = false;
  writableFinished = false;
  destroyed = false;
  shouldKeepAlive = true;
  readonly writableNeedDrain = false;
  readonly #parts: Uint8Array[] = [];
  readonly #done: (response: ClientResponse) => void;
  #status = 200;
  #fields: readonly string[] = [];

  constructor(done: (response: ClientResponse) => void) {
    super();
    this.#done = done;
  }

  /** Throws on invalid headers, as Node does. */
  writeHead(status: number, fields: readonly string[] = []): this {
    for (let at = 0; at + 1 < fields.length; at += 2) {
      validateHeaderName(fields[at]!);
      validateHeaderValue(fields[at]!, fields[at + 1]!);
    }
    this.headersSent = true;
    this.#status = status;
    this.#fields = fields;
    return this;
  }

  write(bytes: Uint8Array): boolean {
    this.headersSent = true;
    this.#parts.push(bytes);
    return true;
  }

  end(body?: Uint8Array | string): void {
    if (this.writableFinished || this.destroyed) return;
    if (body !== undefined) this.#parts.push(Buffer.from(body));
    this.headersSent = true;
    this.writableFinished = true;
    this.#finish(true);
  }

  destroy(): void {
    if (this.writableFinished || this.destroyed) return;
    this.destroyed = true;
    this.emit('close');
    this.#finish(false);
  }

  writeProcessing(): void {
    // Simulated clients ignore interim responses.
  }

  writeEarlyHints(): void {
    // Simulated clients ignore interim responses.
  }

  #finish(whole: boolean): void {
    const headers = new Map<string, string>();
    for (let at = 0; at + 1 < this.#fields.length; at += 2)
      headers.set(this.#fields[at]!.toLowerCase(), this.#fields[at + 1]!);
    const body = Buffer.concat(this.#parts);
    const announced = headers.get('content-length');
    const fits = announced === undefined || this.#status === 304 || Number(announced) === body.length;
    this.#done({ status: this.#status, headers, body, whole: whole && fits });
  }
}

/** Fake sockets by client address. They are reused, because the edge looks a client up once per connection. */
export type Connections = Map<string, { readonly remoteAddress: string }>;

/** Sends a request directly to the edge of a simulated PoP, without a socket or parser. */
export function ask(edge: Edge, request: ClientRequest, connections: Connections): Promise<ClientResponse> {
  const { address } = request;
  const socket = connections.get(address) ?? { remoteAddress: address };
  connections.set(address, socket);
  return new Promise((resolve) => {
    const message = {
      method: request.method ?? 'GET',
      url: request.path,
      rawHeaders: ['Host', request.host, ...(request.headers ?? [])],
      httpVersion: '1.1',
      httpVersionMajor: 1,
      complete: true,
      readableEnded: true,
      socket,
    };
    edge.handle(message as unknown as IncomingMessage, new Sink(resolve) as unknown as ServerResponse);
  });
}
