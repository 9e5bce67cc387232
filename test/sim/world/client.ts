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
}

/** A response as the client received it. `whole` is false if it was truncated. */
export interface ClientResponse {
  readonly status: number;
  readonly headers: ReadonlyMap<string, string>;
  readonly body: Buffer;
  readonly whole: boolean;
}

/** The part of `ServerResponse` that the edge uses. Only a pause causes backpressure. */
class Sink extends EventEmitter {
  /** Keeps the edge from starting a deadline on real time, which would cut paused clients on a slow machine. */
  readonly isRelayed = true;
  headersSent = false;
  writableFinished = false;
  destroyed = false;
  shouldKeepAlive = true;
  writableNeedDrain = false;
  readonly #parts: Uint8Array[] = [];
  readonly #done: (response: ClientResponse) => void;
  readonly #isHead: boolean;
  #pause: ClientRequest['pause'];
  #bytes = 0;
  #status = 200;
  #fields: readonly string[] = [];

  constructor({ method, pause, leaves }: ClientRequest, done: (response: ClientResponse) => void) {
    super();
    this.#isHead = method === 'HEAD';
    this.#pause = pause;
    this.#done = done;
    void leaves?.then(() => this.destroy());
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
    this.#bytes += bytes.length;
    if (this.#pause && this.#bytes >= this.#pause.afterBytes) {
      this.writableNeedDrain = true;
      void this.#pause.wait().then(() => {
        this.writableNeedDrain = false;
        this.emit('drain');
      });
      this.#pause = undefined;
    }
    return !this.writableNeedDrain;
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
    for (let at = 0; at + 1 < this.#fields.length; at += 2) {
      const [name, value] = [this.#fields[at]!.toLowerCase(), this.#fields[at + 1]!];
      headers.set(name, headers.has(name) ? `${headers.get(name)}, ${value}` : value);
    }
    const body = Buffer.concat(this.#parts);
    const announced = headers.get('content-length');
    const isBodiless = this.#isHead || this.#status === 304;
    const fits = announced === undefined || isBodiless || Number(announced) === body.length;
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
