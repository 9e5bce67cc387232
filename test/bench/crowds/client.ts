import { once } from 'node:events';
import { Agent, request as requestHttp1 } from 'node:http';
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { Duplex, type Readable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls, createSecureContext } from 'node:tls';
import { HOST } from '../typical/traffic.ts';
import { bodyOf } from './content.ts';
import type { Group } from './crowd.ts';

const COOKIES = { analytics: '_ga=GA1.1.', session: 'session=' };
const ORDER = Buffer.alloc(1_000, 'order');
/** The windows of Chromium. */
const WINDOWS = { stream: 6 * 1024 * 1024, connection: 15 * 1024 * 1024 };
/** The cheapest handshake, so that one process can play thousands of clients. */
const secureContext = createSecureContext({
  ciphers: 'TLS_AES_128_GCM_SHA256',
  minVersion: 'TLSv1.3',
  ecdhCurve: 'X25519',
});

export interface Ports {
  readonly plain: number;
  readonly secure: number;
}

interface Head {
  readonly status: number | undefined;
  readonly body: Readable;
}

/** A request that the server has certainly not processed, or that any browser would send again. */
class Repeatable extends Error {}

/** One client of a crowd, with its own address, connections and link. */
export class Client {
  readonly #group: Group;
  readonly #ports: Ports;
  readonly #address: string;
  readonly #headers: Record<string, string>;
  readonly #sockets: Socket[] = [];
  #agent: Agent | undefined;
  #session: ClientHttp2Session | undefined;
  /** The time at which its link has carried all bytes so far. */
  #freeAt = 0;
  #isClosed = false;

  constructor(group: Group, ports: Ports, address: string, number: number) {
    this.#group = group;
    this.#ports = ports;
    this.#address = address;
    this.#headers = {
      accept: group.wants === 'events' ? 'text/event-stream' : '*/*',
      'accept-encoding': 'gzip, br',
      'user-agent': 'Mozilla/5.0',
      ...(group.cookie && { cookie: `${COOKIES[group.cookie]}${number}` }),
    };
  }

  /** Returns `undefined` if the whole response was right, and otherwise what went wrong. */
  async fetch(path: string): Promise<string | undefined> {
    const send = () => (this.#group.protocol === 'h2' ? this.#sendHttp2(path) : this.#sendHttp1(path));
    try {
      const { status, body } = await send().catch((error) =>
        error instanceof Repeatable && !this.#isClosed ? send() : Promise.reject(error),
      );
      return status === 200 ? await this.#compare(body, bodyOf(path)) : await refusalOf(status, body);
    } catch {
      return this.#isClosed ? 'unfinished' : 'cut';
    }
  }

  close(): void {
    this.#isClosed = true;
    this.#session?.destroy();
    this.#agent?.destroy();
    for (const socket of this.#sockets) socket.destroy();
  }

  async #compare(body: Readable, expected: Buffer): Promise<string | undefined> {
    let at = 0;
    try {
      for await (const piece of this.#group.protocol === 'h2' ? body : this.#paced(body)) {
        if (!expected.subarray(at, at + piece.length).equals(piece)) return 'wrong';
        at += piece.length;
      }
    } catch (error) {
      // Node's HTTP/2 client sometimes closes a complete stream before it has reported its end.
      if (at < expected.length) throw error;
    }
    return at < expected.length ? 'cut' : undefined;
  }

  async *#paced(source: Readable): AsyncGenerator<Buffer> {
    const { mbit } = this.#group;
    for await (const piece of source) {
      yield piece;
      if (!mbit) continue;
      const now = performance.now();
      this.#freeAt = Math.max(this.#freeAt, now) + piece.length / (125 * mbit);
      await sleep(this.#freeAt - now);
    }
  }

  #connect(): Socket {
    if (this.#isClosed) throw new Error('the client has left');
    const { protocol } = this.#group;
    const from = { host: '127.0.0.1', localAddress: this.#address, noDelay: true };
    const tls = {
      secureContext,
      rejectUnauthorized: false,
      ALPNProtocols: [protocol === 'h2' ? 'h2' : 'http/1.1'],
    };
    const socket =
      protocol === 'http'
        ? connect({ ...from, port: this.#ports.plain })
        : connectTls({ ...from, ...tls, port: this.#ports.secure });
    this.#sockets.push(socket);
    return socket;
  }

  async #sendHttp1(path: string): Promise<Head> {
    this.#agent ??= Object.assign(new Agent({ keepAlive: true }), {
      createConnection: () => this.#connect(),
    });
    const isWrite = this.#group.wants === 'writes';
    const headers = { ...this.#headers, host: HOST };
    const sent = requestHttp1({ agent: this.#agent, method: isWrite ? 'POST' : 'GET', path, headers });
    sent.on('error', () => undefined).end(isWrite ? ORDER : undefined);
    const [body] = await once(sent, 'response').catch((error) => {
      throw sent.reusedSocket && !isWrite ? new Repeatable() : error;
    });
    return { status: body.statusCode, body };
  }

  #sendHttp2(path: string): Promise<Head> {
    if (!this.#session || this.#session.closed || this.#session.destroyed)
      this.#session = this.#openSession();
    const isWrite = this.#group.wants === 'writes';
    const head = { ...this.#headers, ':method': isWrite ? 'POST' : 'GET', ':path': path };
    const body = this.#session.request(head).on('error', () => undefined);
    if (isWrite) body.end(ORDER);
    const REFUSED_STREAM = 7;
    return new Promise((resolve, reject) => {
      body.once('response', (fields) => resolve({ status: fields[':status'], body }));
      body.once('close', () =>
        reject(
          body.rstCode === REFUSED_STREAM ? new Repeatable() : new Error(`reset with code ${body.rstCode}`),
        ),
      );
    });
  }

  /** Holds back the whole connection, whose windows stay open. */
  #slowLink(socket: Socket): Duplex {
    const link = new Duplex({
      read: () => undefined,
      write: (bytes, _encoding, done) => void socket.write(bytes, done),
    });
    const carry = async () => {
      for await (const piece of this.#paced(socket)) link.push(piece);
      link.push(null);
    };
    carry().catch((error) => link.destroy(error));
    return link;
  }

  #openSession(): ClientHttp2Session {
    const socket = this.#connect();
    const link = this.#group.mbit ? this.#slowLink(socket) : socket;
    const session = connectHttp2(`https://${HOST}`, {
      createConnection: () => link,
      settings: { initialWindowSize: WINDOWS.stream },
      maxSessionMemory: 100,
    });
    link.on('error', () => session.destroy());
    return session
      .on('error', () => undefined)
      .once('connect', () => {
        if (!session.destroyed) session.setLocalWindowSize(WINDOWS.connection);
      });
  }
}

/** Returns the status, with the code that Presage gives its errors. */
async function refusalOf(status: number | undefined, body: Readable): Promise<string> {
  let text = '';
  await finished(body.on('data', (piece) => (text += piece))).catch(() => undefined);
  return [status, /\b[A-Z]+_[A-Z_]+\b/.exec(text)?.[0]].filter(Boolean).join(' ');
}
