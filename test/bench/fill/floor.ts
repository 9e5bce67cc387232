import { createHash, type Hash } from 'node:crypto';
import { closeSync, openSync, readFileSync, readSync, writeSync } from 'node:fs';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { connect as connectTls, createServer, type TLSSocket } from 'node:tls';

// The least that Node needs for a new file: one thread receives, hashes, writes and sends it. This program knows no rules
// of HTTP, ignores ranges, and trusts both sides. Each client has one connection upstream, and one buffer.

const STEP_BYTES = 256 * 1024;
/** A paused TLS socket still delivers the records that it has read, so the buffer has room beyond one step. */
const BUFFER_BYTES = 16 * STEP_BYTES;

const [upstreamUrl = '', certificate = '', key = '', directory = ''] = process.argv.slice(2);

interface Stored {
  readonly head: Buffer;
  readonly size: number;
}

interface Fill {
  readonly path: string;
  /** Whether the client has sent HEAD. It gets the head once the file is stored. */
  readonly isSilent: boolean;
  readonly fd: number;
  readonly hash: Hash;
  response?: Stored;
  /** Bytes of the body that are not written yet. */
  left: number;
}

const stored = new Map<string, Stored>();
const fileOf = (path: string): string => join(directory, path.replaceAll('/', '-'));

class Connection {
  readonly #client: TLSSocket;
  readonly #upstream: Socket;
  readonly #buffer = Buffer.allocUnsafeSlow(BUFFER_BYTES);
  #filled = 0;
  #openWrites = 0;
  #fill: Fill | undefined;

  constructor(client: TLSSocket) {
    const { protocol, hostname, port } = new URL(upstreamUrl);
    const options = {
      ...{ host: hostname, port: Number(port), noDelay: true, rejectUnauthorized: false },
      onread: {
        buffer: () => this.#buffer.subarray(this.#filled, this.#filled + STEP_BYTES),
        callback: (length: number) => this.#received(length),
      },
    };
    this.#client = client;
    this.#upstream = protocol === 'https:' ? connectTls(options) : connect(options);
    this.#upstream.on('error', () => client.destroy());
    client.on('error', () => undefined).on('close', () => this.#upstream.destroy());
    client.on('data', (request: Buffer) => this.#answer(request));
  }

  #answer(request: Buffer): void {
    const [method, path = ''] = request.toString('latin1').split(' ', 2);
    const response = stored.get(path);
    if (response) return void this.#send(path, response);
    const fd = openSync(fileOf(path), 'w');
    this.#fill = { path, isSilent: method === 'HEAD', fd, hash: createHash('sha256'), left: 0 };
    this.#upstream.write(`GET ${path} HTTP/1.1\r\nHost: floor\r\n\r\n`);
  }

  async #send(path: string, { head, size }: Stored): Promise<void> {
    this.#client.write(head);
    const fd = openSync(fileOf(path), 'r');
    for (let at = 0; at < size; at += STEP_BYTES) {
      const bytes = this.#buffer.subarray(0, readSync(fd, this.#buffer, 0, STEP_BYTES, at));
      await new Promise((sent) => this.#client.write(bytes, sent));
    }
    closeSync(fd);
  }

  /** Gathers a step, and then stores and sends it. Returns whether to read on. */
  #received(length: number): boolean {
    const fill = this.#fill as Fill;
    this.#filled += length;
    if (fill.response && this.#filled < Math.min(STEP_BYTES, fill.left)) return true;
    const bytes = this.#buffer.subarray(0, this.#filled);
    this.#filled = 0;
    const body = bytes.subarray(fill.response ? 0 : bytes.indexOf('\r\n\r\n') + 4);
    if (!fill.response) {
      const head = Buffer.from(bytes.subarray(0, bytes.length - body.length));
      fill.left = Number(/content-length: (\d+)/i.exec(head.toString('latin1'))?.[1]);
      fill.response = { head, size: fill.left };
    }
    fill.hash.update(body);
    writeSync(fill.fd, body);
    fill.left -= body.length;
    if (fill.left === 0) {
      fill.hash.digest();
      closeSync(fill.fd);
      stored.set(fill.path, fill.response);
      if (fill.isSilent) this.#client.write(fill.response.head);
    }
    if (fill.isSilent) return true;
    // Copy the bytes if an earlier write is open. TLS then encrypts them later, when the buffer is in use again.
    this.#client.write(this.#openWrites++ > 0 ? Buffer.from(bytes) : bytes, () => {
      if (--this.#openWrites === 0) this.#upstream.resume();
    });
    return false;
  }
}

const server = createServer(
  { cert: readFileSync(certificate), key: readFileSync(key), noDelay: true },
  (client) => new Connection(client),
).listen(0, '127.0.0.1', () => process.stdout.write(`${(server.address() as AddressInfo).port}\n`));
