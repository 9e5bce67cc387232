import { isIP, type Socket } from 'node:net';
import { addressText } from '../../platform/address.ts';
import { HEADERS_TIMEOUT_MS } from '../messages/timeouts.ts';

const V1 = Buffer.from('PROXY ');
const V2 = Buffer.from('\r\n\r\n\0\r\nQUIT\n');
const V1_BYTES_MAX = 107;
const V2_FIXED_BYTES = 16;
const V2_LOCAL = 0x20;
const V2_PROXY = 0x21;
/** Size of an address by its family in version 2. */
const ADDRESS_BYTES: Readonly<Record<number, number>> = { 1: 4, 2: 16 };

/** `length` is 0 if there is no header. `source` is absent if the proxy names no client, as in its health checks. */
type ProxyHeader = { readonly length: number; readonly source?: string } | 'incomplete' | 'malformed';

/** Parses the header of the PROXY protocol, version 1 or 2, at the start of a connection. */
export function parseProxyHeader(bytes: Buffer): ProxyHeader {
  const mayStartWith = (signature: Buffer) =>
    bytes.subarray(0, signature.length).equals(signature.subarray(0, bytes.length));
  if (mayStartWith(V1)) return parseText(bytes);
  return mayStartWith(V2) ? parseBinary(bytes) : { length: 0 };
}

function parseText(bytes: Buffer): ProxyHeader {
  const end = bytes.subarray(0, V1_BYTES_MAX).indexOf('\r\n');
  if (end < 0) return bytes.length < V1_BYTES_MAX ? 'incomplete' : 'malformed';
  const line = bytes.toString('latin1', V1.length, end);
  if (line.startsWith('UNKNOWN')) return { length: end + 2 };
  const [, family, source = ''] = /^TCP([46]) ([\da-fA-F.:]+) \S+ \d{1,5} \d{1,5}$/.exec(line) ?? [];
  return isIP(source) === Number(family) ? { length: end + 2, source } : 'malformed';
}

function parseBinary(bytes: Buffer): ProxyHeader {
  if (bytes.length < V2_FIXED_BYTES) return 'incomplete';
  const command = bytes.readUInt8(12);
  if (command !== V2_LOCAL && command !== V2_PROXY) return 'malformed';
  const length = V2_FIXED_BYTES + bytes.readUInt16BE(14);
  if (bytes.length < length) return 'incomplete';
  const size = ADDRESS_BYTES[bytes.readUInt8(13) >> 4];
  if (command === V2_LOCAL || size === undefined) return { length };
  // Two addresses and two ports.
  if (length < V2_FIXED_BYTES + 2 * size + 4) return 'malformed';
  return { length, source: addressText(bytes.subarray(V2_FIXED_BYTES, V2_FIXED_BYTES + size)) };
}

interface ProxyDeps {
  readonly isFront: (address: string) => boolean;
  readonly refused: (code: 'HTTP_MALFORMED') => void;
}

/** Lets trusted addresses start a connection with a PROXY header, which then determines its remote address. */
export class ProxyHeaders {
  readonly #waiting = new Set<Socket>();
  readonly #maxWaiting: number;
  readonly #deps: ProxyDeps;

  constructor(maxWaiting: number, deps: ProxyDeps) {
    this.#maxWaiting = maxWaiting;
    this.#deps = deps;
  }

  /** Calls `identified` as soon as the client of a new connection is known. */
  read(socket: Socket, identified: () => void): void {
    if (!this.#deps.isFront(socket.remoteAddress ?? '')) {
      identified();
      return;
    }
    const waiting = this.#waiting;
    if (waiting.size >= this.#maxWaiting) waiting.values().next().value?.destroy();
    waiting.add(socket);
    socket.once('close', () => waiting.delete(socket));
    readHeader(socket, this.#deps, () => {
      waiting.delete(socket);
      identified();
    });
  }

  /** Closes the connections that are not identified yet. */
  close(): void {
    for (const socket of this.#waiting) socket.destroy();
  }
}

function readHeader(socket: Socket, { refused }: ProxyDeps, done: () => void): void {
  const destroy = () => void socket.destroy();
  const late = setTimeout(destroy, HEADERS_TIMEOUT_MS).unref();
  let bytes = Buffer.alloc(0);
  const receive = (chunk: Buffer) => {
    bytes = Buffer.concat([bytes, chunk]);
    const header = parseProxyHeader(bytes);
    if (header === 'incomplete') return;
    clearTimeout(late);
    if (header === 'malformed') {
      refused('HTTP_MALFORMED');
      return destroy();
    }
    socket.pause().off('data', receive).off('end', destroy);
    socket.unshift(bytes.subarray(header.length));
    if (header.source) setRemoteAddress(socket, header.source);
    done();
  };
  socket.on('data', receive).on('end', destroy).on('error', destroy).resume();
}

interface SocketInternals extends Socket {
  _peername?: object | undefined;
  _handle?: { getpeername(out: object): number };
}

/** Changes the handle, which Node does not document, because TLS wraps it in a new socket. */
export function setRemoteAddress(socket: SocketInternals, address: string): void {
  const peer = { address, family: `IPv${isIP(address)}`, port: socket.remotePort };
  socket._peername = peer;
  if (!socket._handle) return;
  socket._handle.getpeername = (out) => {
    Object.assign(out, peer);
    return 0;
  };
}
