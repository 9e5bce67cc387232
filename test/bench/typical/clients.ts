import { once } from 'node:events';
import { connect as connectPlain, type Socket } from 'node:net';
import { type ConnectionOptions, connect, createSecureContext } from 'node:tls';
import { browserHeaders, type Case, HOST, KB, type Request, requestFor } from './traffic.ts';

// To keep up with the servers on one core, these clients read only the length of a response.

const NETWORKS = 256;
const IN_FLIGHT = 64;
const INBOX = Buffer.alloc(256 * KB);
/** The curves are those of OpenSSL 3.0, as in curl, wget and Python. Such a client sends a key only for the first. */
const CONTEXT = createSecureContext({
  ciphers: 'TLS_AES_128_GCM_SHA256',
  ecdhCurve: 'X25519:P-256:X448:P-521:P-384',
  minVersion: 'TLSv1.3',
});

type Headers = ReturnType<typeof browserHeaders>;

/** One protocol on one connection. */
interface Speaker {
  /** Returns the bytes to send, in Latin-1. */
  encode(requests: readonly Request[]): string;
  /** Reads from `INBOX`. Returns the size of all bodies once the last is complete. */
  read(length: number): number | undefined;
  /** Returns what must be sent for a long response to continue. */
  credit?(): string;
}

class Http1 implements Speaker {
  readonly #fields: string;
  #head = '';
  #left = 0;
  #bodyBytes = 0;

  constructor(headers: Headers) {
    this.#fields = headers.map(([name, value]) => `${name}: ${value}`).join('\r\n');
  }

  encode(requests: readonly Request[]): string {
    const { path, referer, cookie } = requests[0]!;
    const start = `GET ${path} HTTP/1.1\r\nHost: ${HOST}\r\nConnection: keep-alive\r\nReferer: ${referer}\r\n`;
    return `${start}${this.#fields}; ${cookie}\r\n\r\n`;
  }

  read(length: number): number | undefined {
    if (this.#left === 0) {
      const text = this.#head + INBOX.toString('latin1', 0, Math.min(length, KB));
      const end = text.indexOf('\r\n\r\n');
      if (end < 0) {
        this.#head = text;
        return undefined;
      }
      this.#bodyBytes = Number(/\ncontent-length: (\d+)/i.exec(text)?.[1]);
      if (!text.startsWith('HTTP/1.1 200') || !this.#bodyBytes)
        throw new Error(`unexpected response: ${text.slice(0, end)}`);
      this.#left = end + 4 - this.#head.length + this.#bodyBytes;
      this.#head = '';
    }
    this.#left -= length;
    return this.#left === 0 ? this.#bodyBytes : undefined;
  }
}

const TYPE = { data: 0, headers: 1, reset: 3, settings: 4, goAway: 7, windowUpdate: 8 };
const FRAME_HEADER_BYTES = 9;
/** Index of the last entry in the static table of HPACK, with the bit that marks an indexed field. */
const LAST_STATIC = 0x80 + 61;
const char = String.fromCharCode;
const uint32 = (n: number) => char(n >>> 24, (n >>> 16) & 255, (n >>> 8) & 255, n & 255);
const frame = (type: number, flags: number, stream: number, payload: string) =>
  uint32(payload.length * 256 + type) + char(flags) + uint32(stream) + payload;
/** An HPACK string of fewer than 127 bytes. */
const literal = (text: string) => char(text.length) + text;

/** As in a browser, constant headers are sent once and then referred to by index. */
class Http2 implements Speaker {
  readonly #headers: Headers;
  readonly #indexes: string;
  readonly #frameHeader = Buffer.alloc(FRAME_HEADER_BYTES);
  #frameHeaderBytes = 0;
  /** Frames that go out with the next requests. */
  #owed =
    `PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n${frame(TYPE.settings, 0, 0, `\x00\x04${uint32(6 << 20)}`)}` +
    frame(TYPE.windowUpdate, 0, 0, uint32(15 << 20));
  #stream = -1;
  #left = 0;
  #open = 0;
  #bodyBytes = 0;
  /** Body bytes that the windows have not got back yet. */
  #taken = 0;

  constructor(headers: Headers) {
    this.#headers = headers;
    this.#indexes = headers.map((_, at) => char(LAST_STATIC + headers.length - at)).join('');
  }

  encode(requests: readonly Request[]): string {
    let frames = this.#owed;
    if (this.#taken > 0) frames += frame(TYPE.windowUpdate, 0, 0, uint32(this.#taken));
    this.#taken = 0;
    for (const { path, referer, cookie } of requests) {
      this.#stream += 2;
      const isFirst = this.#stream === 1;
      const authority = isFirst ? `\x41${literal(HOST)}` : char(LAST_STATIC + 1 + this.#headers.length);
      const fields = isFirst
        ? this.#headers.map(([name, value]) => `\x40${literal(name)}${literal(value)}`).join('')
        : this.#indexes;
      const block = `\x82\x87${authority}\x04${literal(path)}${fields}\x0f\x11${literal(cookie)}\x0f\x24${literal(referer)}`;
      frames += frame(TYPE.headers, 5, this.#stream, block);
    }
    [this.#owed, this.#open, this.#bodyBytes] = ['', requests.length, 0];
    return frames;
  }

  read(length: number): number | undefined {
    const wasOpen = this.#open > 0;
    for (let at = 0; at < length;) {
      if (this.#frameHeaderBytes < FRAME_HEADER_BYTES) {
        while (this.#frameHeaderBytes < FRAME_HEADER_BYTES && at < length)
          this.#frameHeader[this.#frameHeaderBytes++] = INBOX[at++]!;
        if (this.#frameHeaderBytes < FRAME_HEADER_BYTES) break;
        this.#left = this.#frameHeader.readUIntBE(0, 3);
      }
      const skipped = Math.min(this.#left, length - at);
      at += skipped;
      this.#left -= skipped;
      if (this.#left === 0) this.#frameEnded();
    }
    return wasOpen && this.#open === 0 ? this.#bodyBytes : undefined;
  }

  credit(): string {
    if (this.#taken < 3 << 20) return '';
    const bytes = uint32(this.#taken);
    this.#taken = 0;
    return frame(TYPE.windowUpdate, 0, 0, bytes) + frame(TYPE.windowUpdate, 0, this.#stream, bytes);
  }

  #frameEnded(): void {
    const [type, flags] = [this.#frameHeader[3]!, this.#frameHeader[4]!];
    this.#frameHeaderBytes = 0;
    if (type === TYPE.reset || type === TYPE.goAway) throw new Error(`unexpected frame of type ${type}`);
    if (type === TYPE.settings && flags === 0) this.#owed += frame(TYPE.settings, 1, 0, '');
    const bytes = type === TYPE.data ? this.#frameHeader.readUIntBE(0, 3) : 0;
    this.#bodyBytes += bytes;
    this.#taken += bytes;
    if (type <= TYPE.headers && flags & 1) this.#open -= 1;
  }
}

/** A connection from one client network, a /24 within 127.0.0.0/8. */
class Connection {
  readonly socket: Socket;
  readonly #speaker: Speaker;
  #waiting: PromiseWithResolvers<number> | undefined;

  constructor(port: number, network: number, protocol: Case['protocol']) {
    const isHttp2 = protocol === 'h2';
    this.#speaker = new (isHttp2 ? Http2 : Http1)(browserHeaders(network));
    const options = {
      host: '127.0.0.1',
      port,
      localAddress: `127.1.${network}.1`,
      onread: { buffer: INBOX, callback: (length: number) => this.#read(length) },
    };
    const secure: ConnectionOptions = {
      servername: HOST,
      secureContext: CONTEXT,
      ALPNProtocols: [isHttp2 ? 'h2' : 'http/1.1'],
      rejectUnauthorized: false,
    };
    this.socket = protocol === 'plain' ? connectPlain(options) : connect({ ...options, ...secure });
    this.socket.setNoDelay(true).on('error', (error) => this.#waiting?.reject(error));
    this.socket.on('close', () => this.#waiting?.reject(new Error('the server has closed a connection')));
  }

  async fetch(requests: readonly Request[]): Promise<void> {
    if (this.socket.destroyed) throw new Error('the server has closed a connection');
    this.#waiting = Promise.withResolvers();
    this.socket.write(this.#speaker.encode(requests), 'latin1');
    const bytes = await this.#waiting.promise;
    if (bytes !== requests.reduce((sum, { size }) => sum + size, 0))
      throw new Error(`${requests[0]?.path} has the wrong length`);
  }

  #read(length: number): true {
    try {
      const bytes = this.#speaker.read(length);
      if (bytes !== undefined) this.#waiting?.resolve(bytes);
      const credit = bytes === undefined && this.#speaker.credit?.();
      if (credit) this.socket.write(credit, 'latin1');
    } catch (error) {
      this.#waiting?.reject(error);
    }
    return true;
  }
}

/** Browsers in many networks, which take turns. */
export class Clients {
  readonly #port: number;
  readonly #protocol: Case['protocol'];
  readonly #idle: number[];
  readonly #connections = new Map<number, Connection>();

  constructor(url: string, protocol: Case['protocol'], networks = NETWORKS) {
    this.#idle = Array.from({ length: networks }, (_, network) => network);
    this.#port = Number(new URL(url).port);
    this.#protocol = protocol;
  }

  /** Sends `count` requests, `IN_FLIGHT` at a time. An HTTP/2 client sends four together. */
  load(folder: Case['folder'], draw: () => number, count: number): Promise<void> {
    const burst = this.#protocol === 'h2' ? 4 : 1;
    return this.#send(() => requestFor(folder, draw()), count, burst, IN_FLIGHT / burst);
  }

  /** Sends these requests, one at a time from each network. */
  fetchAll(requests: readonly Request[]): Promise<void> {
    const next = requests.values();
    return this.#send(() => next.next().value as Request, requests.length, 1, this.#idle.length);
  }

  async #send(next: () => Request, count: number, burst: number, lanes: number): Promise<void> {
    let left = count;
    const lane = async () => {
      while (left > 0) {
        const length = Math.min(burst, left);
        left -= length;
        const requests = Array.from({ length }, next);
        const network = this.#idle.shift()!;
        const connection = this.#connections.get(network) ?? (await this.#connect(network));
        await connection.fetch(requests);
        if (this.#protocol === 'handshake') connection.socket.destroy();
        else this.#connections.set(network, connection);
        this.#idle.push(network);
      }
    };
    await Promise.all(Array.from({ length: lanes }, lane));
  }

  close(): void {
    for (const { socket } of this.#connections.values()) socket.destroy();
  }

  async #connect(network: number): Promise<Connection> {
    const connection = new Connection(this.#port, network, this.#protocol);
    await once(connection.socket, this.#protocol === 'plain' ? 'connect' : 'secureConnect');
    return connection;
  }
}
