import { STATUS_CODES } from 'node:http';
import type { VirtualClock } from './clock.ts';

// The HTTP/1.1 server of all simulated worlds. It shares no code with the product, whose real client reads its bytes from
// the sockets of `sockets.ts`. A world supplies the handler.

/** Most bytes of a connection that are sent but not read. So it carries at most this many in each one-way delay. */
export const SOCKET_WINDOW_BYTES = 1024 * 1024;
/** Most bytes of a body that travel together. */
export const SEGMENT_BYTES = 256 * 1024;
/** A slow body travels in shorter segments, one in about this time, ms. */
const SEGMENT_MS = 100;
/** Time after which TCP repeats a handshake that got no response, ms. */
const SYN_MS = 1_000;
const CRLF = Buffer.from('\r\n');
const LAST_CHUNK = Buffer.from('0\r\n\r\n');

export type Field = readonly [name: string, value: string];

export interface ServerRequest {
  /** Index of the PoP that sends it. */
  readonly pop: number;
  /** Number of its connection at this server. */
  readonly connection: number;
  readonly method: string;
  readonly target: string;
  /** As they were sent, with Host and Connection. Names are in lower case. */
  readonly fields: readonly Field[];
  /** The same, with the lines of each name joined. */
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Buffer;
}

/** A body that costs only what is sent. */
export interface LazyBody {
  readonly length: number;
  /** Returns exactly these bytes. They must not change afterwards. */
  read(offset: number, length: number): Uint8Array;
}

/** `complete`: the last byte has left the server. `broken`: the server has ended the connection. `abandoned`: the PoP has. */
export type Outcome = 'complete' | 'broken' | 'abandoned';

export interface Reply {
  readonly status: number;
  readonly headers?: readonly Field[] | Readonly<Record<string, string | undefined>>;
  /** Pieces of an iterable are sent as they come. The response to HEAD has only the length. */
  readonly body?: string | Uint8Array | LazyBody | AsyncIterable<Uint8Array> | undefined;
  /** By default, `length` if the body or a Content-Length in `headers` gives one, and otherwise `chunked`. */
  readonly framing?: 'length' | 'chunked' | 'close' | undefined;
  /** What happens after `at` bytes of the body, unless it is shorter. A stall without `ms` never ends. */
  readonly fault?:
    | { readonly at: number; readonly kind: 'reset' | 'close' | 'stall'; readonly ms?: number | undefined }
    | undefined;
  /** Called for each segment of the body that leaves the server. */
  sent?(bytes: number): void;
  /** Called once, with the bytes of the body that have left the server. */
  ended?(outcome: Outcome, bytes: number): void;
}

/** Runs when a request has arrived with all of its body. `reset` ends the connection without a response. */
export type Handler = (request: ServerRequest) => Reply | 'reset' | Promise<Reply | 'reset'>;

export type ServerState = 'up' | 'refusing' | 'down';

/** A world may change them at any time. A function gives the value for a PoP. */
export interface ServerConditions {
  /**
   * `refusing` refuses new connections, and resets a used one at its next request. `down` ignores handshakes and
   * requests. Responses in progress go on, unless `resetAll` ends them.
   */
  state: ServerState | ((pop: number) => ServerState);
  /** One-way delay. A handshake takes two. */
  delayMs: number | ((pop: number) => number);
  /** Speed of one connection. */
  bytesPerSecond: number;
  /** Speed that the sending connections share. */
  totalBytesPerSecond: number;
  /** Connections that are served, idle ones included. Further ones wait in the backlog. */
  connectionsMax: number;
  /** Idle time after which a connection is closed. With 0, each carries one request. */
  keepAliveMs: number;
  windowBytes: number;
  /** Time with a full window after which a connection is reset, as by `send_timeout` of nginx. */
  sendTimeoutMs: number | undefined;
}

/** The servers that PoPs can reach. A connection to any other is refused. */
export interface Servers {
  serverAt(host: string, port: number): VirtualServer | undefined;
}

/** Returns servers for URLs such as `http://files.example`. */
export function serversByUrl(servers: Readonly<Record<string, VirtualServer>>): Servers {
  const byAuthority = new Map(
    Object.entries(servers).map(([url, server]) => {
      const { hostname, port, protocol } = new URL(url);
      return [`${hostname}:${port || (protocol === 'https:' ? 443 : 80)}`, server];
    }),
  );
  return { serverAt: (host, port) => byAuthority.get(`${host}:${port}`) };
}

/** The PoP's end of a connection. Each call comes after the delay. */
export interface ClientEnd {
  connected(): void;
  refused(): void;
  received(parts: readonly Uint8Array[]): void;
  ended(how: 'close' | 'reset'): void;
}

/** What a PoP's socket does with its connection. */
export interface ServerEnd {
  write(bytes: Buffer): void;
  /** Frees a part of the window. */
  read(bytes: number): void;
  /** Calls `done` after a round trip. */
  ping(done: () => void): void;
  close(): void;
}

/** What the connections of a server share. */
interface Shared {
  readonly clock: VirtualClock;
  readonly handler: Handler;
  readonly conditions: ServerConditions;
  /** In the order of their handshakes. */
  readonly served: Set<Connection>;
  readonly backlog: Set<Connection>;
  /** Number of connections with a segment on the wire. */
  sending: number;
  sentBytes: number;
}

/** A server. Given as `Servers`, it has all names. */
export class VirtualServer implements Servers {
  readonly conditions: ServerConditions;
  readonly #shared: Shared;
  #connections = 0;

  constructor(clock: VirtualClock, handler: Handler, conditions: Partial<ServerConditions> = {}) {
    this.conditions = {
      state: 'up',
      delayMs: 0,
      bytesPerSecond: Number.POSITIVE_INFINITY,
      totalBytesPerSecond: Number.POSITIVE_INFINITY,
      connectionsMax: Number.POSITIVE_INFINITY,
      keepAliveMs: 75_000,
      windowBytes: SOCKET_WINDOW_BYTES,
      sendTimeoutMs: undefined,
      ...conditions,
    };
    const [served, backlog] = [new Set<Connection>(), new Set<Connection>()];
    this.#shared = { clock, handler, conditions: this.conditions, served, backlog, sending: 0, sentBytes: 0 };
  }

  /** Bytes of all bodies that have left the server. */
  get sentBytes(): number {
    return this.#shared.sentBytes;
  }

  /** Counts the connections of one PoP or of all, with the backlog. A busy one has an unfinished request or response. */
  connections(pop?: number): { open: number; busy: number } {
    const open = this.#open().filter((one) => pop === undefined || one.pop === pop);
    return { open: open.length, busy: open.filter((one) => one.isBusy).length };
  }

  /** Resets all connections, as a crash of the server does. */
  resetAll(): void {
    for (const connection of this.#open()) connection.end('reset');
  }

  serverAt(): VirtualServer {
    return this;
  }

  accept(pop: number, client: ClientEnd): ServerEnd {
    return new Connection(this.#shared, pop, this.#connections++, client);
  }

  #open(): Connection[] {
    return [...this.#shared.backlog, ...this.#shared.served];
  }
}

/** One direction of a connection. Nothing overtakes, even if the delay shrinks. */
class Direction {
  readonly #clock: VirtualClock;
  readonly #inFlight: (() => void)[] = [];
  #lastAt = 0;

  constructor(clock: VirtualClock) {
    this.#clock = clock;
  }

  send(delayMs: number, arrive: () => void): void {
    this.#lastAt = Math.max(this.#lastAt, this.#clock.now + delayMs);
    this.#inFlight.push(arrive);
    this.#clock.after(this.#lastAt - this.#clock.now, () => this.#inFlight.shift()?.());
  }
}

class Connection implements ServerEnd {
  readonly pop: number;
  readonly #id: number;
  readonly #server: Shared;
  readonly #client: ClientEnd;
  readonly #up: Direction;
  readonly #down: Direction;
  readonly #requests = new RequestReader();
  #isResponding = false;
  /** Set once the connection has ended for the server. */
  #end: Exclude<Outcome, 'complete'> | undefined;
  #unreadBytes = 0;
  /** Ends the current wait of a response early. */
  #wake: (() => void) | undefined;
  #awaitsWindow = false;
  #cancelIdle: (() => void) | undefined;

  constructor(server: Shared, pop: number, id: number, client: ClientEnd) {
    this.pop = pop;
    this.#id = id;
    this.#server = server;
    this.#client = client;
    this.#up = new Direction(server.clock);
    this.#down = new Direction(server.clock);
    this.#up.send(this.#delayMs, () => this.#handshake());
  }

  get isBusy(): boolean {
    return this.#isResponding || this.#requests.hasBytes;
  }

  write(bytes: Buffer): void {
    this.#up.send(this.#delayMs, () => {
      if (this.#end) return;
      this.#cancelIdle?.();
      this.#requests.add(bytes);
      this.#serve();
    });
  }

  read(bytes: number): void {
    this.#unreadBytes -= bytes;
    if (this.#awaitsWindow) this.#wake?.();
  }

  ping(done: () => void): void {
    this.#up.send(this.#delayMs, () => this.#down.send(this.#delayMs, done));
  }

  close(): void {
    this.#up.send(this.#delayMs, () => this.#leave('abandoned'));
  }

  end(how: 'close' | 'reset'): void {
    if (!this.#end) this.#down.send(this.#delayMs, () => this.#client.ended(how));
    this.#leave('broken');
  }

  get #delayMs(): number {
    const { delayMs } = this.#server.conditions;
    return typeof delayMs === 'number' ? delayMs : delayMs(this.pop);
  }

  get #state(): ServerState {
    const { state } = this.#server.conditions;
    return typeof state === 'string' ? state : state(this.pop);
  }

  #handshake(): void {
    if (this.#end) return;
    const state = this.#state;
    if (state === 'down') this.#server.clock.after(SYN_MS, () => this.#handshake());
    else if (state === 'refusing') this.#down.send(this.#delayMs, () => this.#client.refused());
    else {
      this.#down.send(this.#delayMs, () => this.#client.connected());
      this.#server.backlog.add(this);
      this.#admit();
    }
  }

  #admit(): void {
    const { served, backlog, conditions } = this.#server;
    for (const next of backlog) {
      if (served.size >= conditions.connectionsMax) return;
      backlog.delete(next);
      served.add(next);
      next.#serve();
    }
  }

  #leave(end: 'broken' | 'abandoned'): void {
    this.#end ??= end;
    this.#cancelIdle?.();
    this.#wake?.();
    this.#server.served.delete(this);
    this.#server.backlog.delete(this);
    this.#admit();
  }

  #serve(): void {
    if (this.#isResponding || !this.#server.served.has(this)) return;
    const request = this.#requests.take();
    if (!request) return;
    this.#isResponding = true;
    const state = this.#state;
    if (state === 'refusing') this.end('reset');
    // An error of the handler stays unhandled, so that it fails the run.
    else if (state === 'up') void this.#respond({ ...request, pop: this.pop, connection: this.#id });
  }

  async #respond(request: ServerRequest): Promise<void> {
    const { handler, conditions, clock } = this.#server;
    const reply = await handler(request);
    if (reply === 'reset') return this.end('reset');
    const mayPersist = conditions.keepAliveMs > 0 && request.headers.connection !== 'close';
    const message = messageOf(request, reply, mayPersist);
    const bytes = await this.#transmit(message, reply);
    reply.ended?.(this.#end ?? 'complete', bytes);
    if (this.#end || !message.persists) return this.end('close');
    this.#isResponding = false;
    if (this.#requests.hasBytes) this.#serve();
    else this.#cancelIdle = clock.after(conditions.keepAliveMs, () => this.end('close'));
  }

  /** Sends a response until it or the connection ends, and returns the bytes of its body that were sent. */
  async #transmit({ head, body, isChunked }: Message, reply: Reply): Promise<number> {
    let { fault } = reply;
    let at = 0;
    this.#send([head]);
    for await (const source of body) {
      for (const start = at; !this.#end;) {
        if (fault?.at === at) {
          if (fault.kind === 'stall') await this.#wait(fault.ms);
          else this.end(fault.kind);
          fault = undefined;
          continue;
        }
        const left = Math.min(start + source.length, fault?.at ?? Number.POSITIVE_INFINITY) - at;
        if (left === 0) break;
        const length = await this.#nextSegment(left);
        if (this.#end) break;
        const bytes = source.read(at - start, length);
        if (bytes.length !== length)
          throw new Error(`a body has returned ${bytes.length} of ${length} bytes`);
        this.#send(isChunked ? [Buffer.from(`${length.toString(16)}\r\n`), bytes, CRLF] : [bytes]);
        at += length;
        this.#server.sentBytes += length;
        reply.sent?.(length);
      }
      if (this.#end) break;
    }
    if (isChunked) this.#send([LAST_CHUNK]);
    return at;
  }

  /** Waits until the window and the speed allow a segment, and returns its length. */
  async #nextSegment(left: number): Promise<number> {
    const server = this.#server;
    const { conditions } = server;
    const bytesPerMs = () =>
      Math.min(conditions.bytesPerSecond, conditions.totalBytesPerSecond / (server.sending + 1)) / 1000;
    const most = Math.min(SEGMENT_BYTES, conditions.windowBytes, Math.ceil(bytesPerMs() * SEGMENT_MS));
    const length = Math.min(left, most);
    this.#awaitsWindow = true;
    while (!this.#end && this.#unreadBytes + length > conditions.windowBytes) {
      const unreadBytes = this.#unreadBytes;
      await this.#wait(conditions.sendTimeoutMs);
      if (this.#unreadBytes === unreadBytes) this.end('reset');
    }
    this.#awaitsWindow = false;
    const ms = length / bytesPerMs();
    if (ms === 0 || this.#end) return length;
    server.sending += 1;
    await this.#wait(ms);
    server.sending -= 1;
    return length;
  }

  /** Ends early if the connection does. */
  #wait(ms: number | undefined): Promise<void> {
    return new Promise((resolve) => {
      this.#wake = resolve;
      if (ms !== undefined) this.#server.clock.after(ms, resolve);
    });
  }

  #send(parts: readonly Uint8Array[]): void {
    if (this.#end) return;
    for (const part of parts) this.#unreadBytes += part.length;
    this.#down.send(this.#delayMs, () => this.#client.received(parts));
  }
}

/** A response as it is sent. */
interface Message {
  readonly head: Buffer;
  readonly body: Iterable<LazyBody> | AsyncIterable<LazyBody>;
  readonly isChunked: boolean;
  readonly persists: boolean;
}

function messageOf({ method }: ServerRequest, reply: Reply, mayPersist: boolean): Message {
  const { status, headers = [], body: given = '' } = reply;
  const all: readonly (readonly [string, string | undefined])[] = Array.isArray(headers)
    ? headers
    : Object.entries(headers);
  const isLength = ([name]: (typeof all)[number]) => name.toLowerCase() === 'content-length';
  const content = typeof given === 'string' ? Buffer.from(given) : given;
  const length = all.find(isLength)?.[1] ?? ('length' in content ? String(content.length) : undefined);
  const isBodiless = status === 204 || status === 304;
  const framing = isBodiless ? undefined : (reply.framing ?? (length === undefined ? 'chunked' : 'length'));
  const persists = mayPersist && framing !== 'close';
  const lines = [
    ...all.filter((field) => !isLength(field)),
    ['content-length', framing === 'length' ? length : undefined],
    ['transfer-encoding', framing === 'chunked' ? 'chunked' : undefined],
    ['connection', persists ? undefined : 'close'],
  ].map(([name, value]) => (value === undefined ? '' : `${name}: ${value}\r\n`));
  const head = Buffer.from(
    `HTTP/1.1 ${status} ${STATUS_CODES[status] ?? ''}\r\n${lines.join('')}\r\n`,
    'latin1',
  );
  if (isBodiless || method === 'HEAD') return { head, body: [], isChunked: false, persists };
  const body =
    'length' in content ? [content instanceof Uint8Array ? lazy(content) : content] : each(content);
  return { head, body, isChunked: framing === 'chunked', persists };
}

const lazy = (bytes: Uint8Array): LazyBody => ({
  length: bytes.length,
  read: (offset, length) => bytes.subarray(offset, offset + length),
});

async function* each(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<LazyBody> {
  for await (const piece of pieces) yield lazy(piece);
}

type Parsed = Omit<ServerRequest, 'pop' | 'connection'>;

/** Parses the requests of a connection. Throws if one is malformed. */
class RequestReader {
  #pending: Buffer = Buffer.alloc(0);
  #head: Omit<Parsed, 'body'> | undefined;
  #body: Buffer[] = [];
  /** Bytes that the body or the current chunk still has. */
  #left = 0;
  #expected: 'size' | 'chunk-end' | 'last-line' | 'nothing' = 'nothing';

  get hasBytes(): boolean {
    return this.#head !== undefined || this.#pending.length > 0;
  }

  add(bytes: Buffer): void {
    this.#pending = this.#pending.length > 0 ? Buffer.concat([this.#pending, bytes]) : bytes;
  }

  /** Returns the next request, if all of it has arrived. */
  take(): Parsed | undefined {
    this.#head ??= this.#takeHead();
    while (this.#head) {
      const data = this.#pending.subarray(0, this.#left);
      this.#body.push(data);
      this.#pending = this.#pending.subarray(data.length);
      this.#left -= data.length;
      if (this.#left > 0) break;
      if (this.#expected === 'nothing') {
        const request = { ...this.#head, body: Buffer.concat(this.#body.splice(0)) };
        this.#head = undefined;
        return request;
      }
      const line = this.#takeUntil('\r\n');
      if (line === undefined) break;
      if (!(this.#expected === 'size' ? /^[\da-f]+$/ : /^$/).test(line))
        throw new Error(`bad chunk: ${line}`);
      if (this.#expected === 'size') {
        this.#left = Number.parseInt(line, 16);
        this.#expected = this.#left > 0 ? 'chunk-end' : 'last-line';
      } else this.#expected = this.#expected === 'chunk-end' ? 'size' : 'nothing';
    }
    return undefined;
  }

  #takeHead(): Omit<Parsed, 'body'> | undefined {
    const [line, ...lines] = this.#takeUntil('\r\n\r\n')?.split('\r\n') ?? [];
    if (line === undefined) return undefined;
    const [, method, target] = /^(\S+) (\S+) HTTP\/1\.1$/.exec(line) ?? [];
    if (!method || !target) throw new Error(`bad request line: ${line}`);
    const fields = lines.map((text): Field => {
      const colon = text.indexOf(':');
      return [text.slice(0, colon).toLowerCase(), text.slice(colon + 1).trim()];
    });
    const headers = headersOf(fields);
    this.#left = Number(headers['content-length'] ?? 0);
    this.#expected = headers['transfer-encoding'] ? 'size' : 'nothing';
    return { method, target, fields, headers };
  }

  #takeUntil(end: string): string | undefined {
    const at = this.#pending.indexOf(end);
    if (at < 0) return undefined;
    const text = this.#pending.toString('latin1', 0, at);
    this.#pending = this.#pending.subarray(at + end.length);
    return text;
  }
}

/** Joins the lines of each header. */
function headersOf(fields: readonly Field[]): Record<string, string> {
  const headers: Record<string, string> = {};
  for (const [name, value] of fields)
    headers[name] = name in headers ? [headers[name], value].join(name === 'cookie' ? '; ' : ', ') : value;
  return headers;
}

/** Lets virtual time pass in a handler or between the pieces of a body. */
export const pause = (clock: VirtualClock, ms: number): Promise<void> =>
  new Promise((resolve) => void clock.after(ms, resolve));
