import { EventEmitter } from 'node:events';
import {
  type IncomingMessage,
  type ServerResponse,
  validateHeaderName,
  validateHeaderValue,
} from 'node:http';
import { Readable } from 'node:stream';
import type { Edge } from '../../../node/http/edge.ts';

export interface ClientRequest {
  readonly host: string;
  /** Path and query. */
  readonly path: string;
  readonly method?: string;
  /** Raw headers other than Host, as `[name, value, …]`. */
  readonly headers?: readonly string[];
  readonly address: string;
  /** Requests with the same name share a connection. By default, those from one address do. */
  readonly connection?: string;
  /** `headers` must state its length. */
  readonly body?: string | undefined;
  /** Makes the client close its connection when it resolves. */
  readonly leaves?: Promise<void> | undefined;
  /** Makes the client stop reading after `afterBytes`, until the promise of `wait` resolves. */
  readonly pause?: { readonly afterBytes: number; wait(): Promise<void> } | undefined;
  /** Takes the response while it arrives. The body of the result is then empty. */
  readonly reader?: ResponseReader | undefined;
}

export interface ResponseReader {
  head(status: number, headers: ReadonlyMap<string, string>): void;
  /** Returns a promise if the connection is full until then. */
  piece(bytes: Uint8Array): Promise<void> | undefined;
}

/** A response as the client received it. `whole` is false if it was truncated. */
export interface ClientResponse {
  readonly status: number;
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
  readonly whole: boolean;
}

/** The part of `ServerResponse` that the edge uses. Only a pause or a reader causes backpressure. */
class Sink extends EventEmitter {
  headersSent = false;
  writableFinished = false;
  destroyed = false;
  shouldKeepAlive = true;
  writableNeedDrain = false;
  readonly #parts: Uint8Array[] = [];
  readonly #done: (response: ClientResponse) => void;
  readonly #isHead: boolean;
  readonly #reader: ResponseReader | undefined;
  readonly #headers = new Map<string, string>();
  #pause: ClientRequest['pause'];
  #bytes = 0;
  #status = 200;

  constructor({ method, pause, leaves, reader }: ClientRequest, done: (response: ClientResponse) => void) {
    super();
    this.#isHead = method === 'HEAD';
    this.#pause = pause;
    this.#reader = reader;
    this.#done = done;
    void leaves?.then(() => this.destroy());
  }

  /** Throws on invalid headers, as Node does. */
  writeHead(status: number, fields: readonly string[] = []): this {
    const headers = this.#headers;
    for (let at = 0; at + 1 < fields.length; at += 2) {
      const [name, value] = [fields[at]!.toLowerCase(), fields[at + 1]!];
      validateHeaderName(name);
      validateHeaderValue(name, value);
      headers.set(name, headers.has(name) ? `${headers.get(name)}, ${value}` : value);
    }
    this.headersSent = true;
    this.#status = status;
    if (!this.destroyed) this.#reader?.head(status, headers);
    return this;
  }

  write(bytes: Uint8Array): boolean {
    if (this.destroyed) return false;
    this.headersSent = true;
    this.#bytes += bytes.length;
    if (!this.#reader) this.#parts.push(bytes);
    const room = this.#reader?.piece(bytes) ?? this.#pauseIfDue();
    if (room) this.writableNeedDrain = true;
    void room?.then(() => {
      this.writableNeedDrain = false;
      this.emit('drain');
    });
    return !this.writableNeedDrain;
  }

  #pauseIfDue(): Promise<void> | undefined {
    const pause = this.#pause;
    if (!pause || this.#bytes < pause.afterBytes) return undefined;
    this.#pause = undefined;
    return pause.wait();
  }

  end(body?: Uint8Array | string): void {
    if (this.writableFinished || this.destroyed) return;
    this.#pause = undefined;
    if (body !== undefined) this.write(typeof body === 'string' ? Buffer.from(body) : body);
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
    const headers = this.#headers;
    const body = Buffer.concat(this.#parts);
    const announced = headers.get('content-length');
    const isBodiless = this.#isHead || this.#status === 304;
    const fits = announced === undefined || isBodiless || Number(announced) === this.#bytes;
    this.#done({ status: this.#status, headers, body, whole: whole && fits });
  }
}

/** Fake sockets by the name of their connection. They are reused, because the edge looks a client up once per connection. */
export type Connections = Map<string, { readonly remoteAddress: string }>;

/** Sends a request directly to the edge of a simulated PoP, without a socket or parser. */
export function ask(edge: Edge, request: ClientRequest, connections: Connections): Promise<ClientResponse> {
  const { address, connection = address } = request;
  const socket = connections.get(connection) ?? Object.assign(new EventEmitter(), { remoteAddress: address });
  connections.set(connection, socket);
  const body = request.body === undefined ? undefined : Readable.from([Buffer.from(request.body)]);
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
      pipe: body?.pipe.bind(body),
    };
    edge.handle(
      message as unknown as IncomingMessage,
      new Sink(request, resolve) as unknown as ServerResponse,
    );
  });
}
