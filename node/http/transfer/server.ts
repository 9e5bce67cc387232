import { X509Certificate } from 'node:crypto';
import type { AddressInfo, Socket } from 'node:net';
import { createServer, type Server, type TLSSocket } from 'node:tls';
import { codeOf, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import { type BlobHash, isBlobHash, type PopId } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Extent } from '../../../protocol/core/ports/extents.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import { prefixOf } from '../../platform/address.ts';
import { compress, isDense, PROBE_BYTES } from '../../platform/compression.ts';
import { pooled, recycle } from '../../platform/piece-pool.ts';
import { keepWarm } from '../../platform/tcp-options.ts';
import { type BlobPlace, ChunkFile } from '../../storage/blobs/chunk-file.ts';
import type { Head } from '../http1/request-head.ts';
import { headerOf } from '../messages/messages.ts';
import { fingerprintOf, type TransferCertificate } from './certificate.ts';
import { PEER_IDLE_MS, ServedTransfer } from './served-connection.ts';
import { SharedFiles } from './shared-files.ts';
import { checkToken } from './token.ts';

/** Maximum connections per peer. */
const PEER_CONNECTIONS = 16;
/** Maximum unauthenticated connections per network and in total. At the limit, the oldest one is closed. */
const UNKNOWN_OF_NETWORK = 32;
const UNKNOWN_CONNECTIONS = 512;
const HANDSHAKE_MS = 5_000;
/** Longest pause between two chunks of one transfer, ms. */
const PAUSE_MS = 2_000;

export interface ServerOptions extends BlobPlace {
  readonly certificate: TransferCertificate;
  /** Secret that tokens are signed with. */
  readonly secret: Uint8Array;
}

interface ServerDeps {
  /** Returns the file of a blob that this PoP is still fetching. */
  readonly partial: (content: BlobHash) => Promise<ChunkFile> | undefined;
  /** Takes over a connection; see `body-links.ts`. */
  serveLink(child: PopId, link: number, connection: ServedTransfer): void;
  readonly metrics: Metrics;
}

/**
 * Serves blobs to peers over HTTPS: `GET /HASH` with a token and an optional range. A client with this PoP's own
 * certificate needs no token, because it could read the disk anyway.
 */
export class TransferServer {
  readonly #options: ServerOptions;
  readonly #deps: ServerDeps;
  readonly #server: Server;
  readonly #files = new SharedFiles<ChunkFile>();
  /** Fingerprint of each PoP's certificate. */
  readonly #peers = new Map<PopId, string>();
  /** Connections by the fingerprint of a valid certificate. */
  readonly #connections = new Map<string, Set<TLSSocket>>();
  /** Unauthenticated connections, by address and port. */
  readonly #unknown = new Map<string, { readonly socket: Socket; readonly network: string }>();
  readonly #own: string;
  /** When each connection last sent a chunk, monotonic ms. Infinite while it sends one. */
  readonly #sentAt = new WeakMap<TLSSocket, number>();

  constructor(options: ServerOptions, deps: ServerDeps) {
    this.#options = options;
    this.#deps = deps;
    const { certificate, key } = options.certificate;
    this.#own = fingerprintOf(new X509Certificate(certificate));
    this.#connections.set(this.#own, new Set());
    this.#server = createServer(
      {
        cert: certificate,
        key,
        minVersion: 'TLSv1.3',
        requestCert: true,
        rejectUnauthorized: false,
        handshakeTimeout: HANDSHAKE_MS,
      },
      (socket) => {
        new ServedTransfer(socket, this.#send, (code) => this.#refused(code));
        this.#authenticate(socket);
      },
    );
    this.#server.on('connection', (socket: Socket) => this.#connected(socket));
    this.#server.on('tlsClientError', () => undefined);
  }

  /** Listens and returns the port. Throws system errors such as `EADDRINUSE`. */
  async listen(host: string, port: number): Promise<number> {
    await new Promise<void>((resolve, reject) => {
      this.#server.once('error', reject);
      this.#server.listen(port, host, resolve);
    });
    return (this.#server.address() as AddressInfo).port;
  }

  /** Serves a PoP from now on. */
  admit(pop: PopId, fingerprint: string): void {
    if (this.#peers.get(pop) === fingerprint) return;
    this.dismiss(pop);
    this.#peers.set(pop, fingerprint);
    this.#connections.set(fingerprint, new Set());
  }

  /** Stops serving a PoP and closes its connections. */
  dismiss(pop: PopId): void {
    const fingerprint = this.#peers.get(pop) ?? '';
    this.#peers.delete(pop);
    for (const socket of this.#connections.get(fingerprint) ?? []) socket.destroy();
    this.#connections.delete(fingerprint);
  }

  /** Returns the number of peers that are fetching blobs. */
  receivers(): number {
    const since = performance.now() - PAUSE_MS;
    const isActive = (socket: TLSSocket) => (this.#sentAt.get(socket) ?? since) > since;
    return [...this.#connections.values()].filter((sockets) => [...sockets].some(isActive)).length;
  }

  close(): void {
    this.#server.close();
    for (const sockets of this.#connections.values()) for (const socket of sockets) socket.destroy();
    for (const { socket } of this.#unknown.values()) socket.destroy();
  }

  #connected(socket: Socket): void {
    const network = prefixOf(socket.remoteAddress ?? '');
    const all = [...this.#unknown.values()];
    const neighbors = all.filter((one) => one.network === network);
    const crowd = neighbors.length >= UNKNOWN_OF_NETWORK ? neighbors : all;
    if (crowd === neighbors || crowd.length >= UNKNOWN_CONNECTIONS) {
      this.#refused('PEER_BUSY');
      crowd[0]?.socket.destroy();
    }
    const name = nameOf(socket);
    this.#unknown.set(name, { socket, network });
    socket.once('close', () => this.#unknown.delete(name));
  }

  /** Authenticates and registers a connection. Returns its fingerprint, or undefined if that is not admitted. */
  #authenticate(socket: TLSSocket): string | undefined {
    const certificate = socket.getPeerX509Certificate();
    const fingerprint = certificate && fingerprintOf(certificate);
    const connections = fingerprint && this.#connections.get(fingerprint);
    if (!connections) return undefined;
    if (connections.has(socket)) return fingerprint;
    this.#unknown.delete(nameOf(socket));
    connections.add(socket);
    socket.setTimeout(PEER_IDLE_MS);
    void keepWarm(socket);
    socket.once('close', () => connections.delete(socket));
    const [oldest] = connections;
    if (connections.size > PEER_CONNECTIONS) {
      this.#refused('PEER_BUSY');
      oldest?.destroy();
    }
    return fingerprint;
  }

  readonly #send = async (head: Head, connection: ServedTransfer): Promise<void> => {
    const fingerprint = this.#authenticate(connection.socket);
    if (fingerprint === undefined) throw new PresageError('TRANSFER_IDENTITY');
    const [, link] = (head.method === 'GET' && /^\/bodies\/(\d{1,15})$/.exec(head.target)) || [];
    const [child] = (link && [...this.#peers].find(([, one]) => one === fingerprint)) || [];
    if (child) {
      this.#deps.serveLink(child, Number(link), connection);
      // Answer no further request, whose response would corrupt the frames.
      return new Promise((closed) => connection.socket.once('close', closed));
    }
    const content = head.target.slice(1);
    if (head.method !== 'GET' || !isBlobHash(content)) throw new PresageError('HTTP_MALFORMED');
    const token = /^Bearer ([\w-]{1,64})$/.exec(fieldOf(head, 'authorization') ?? '')?.[1] ?? '';
    if (fingerprint !== this.#own) checkToken(this.#options.secret, fingerprint, content, token);
    const send = (file: ChunkFile) => this.#sendFile(head, connection, file);
    const open = () => ChunkFile.openWhole(this.#options, content);
    await this.#files.use(content, open, send).catch(async (error: unknown) => {
      const partial = codeOf(error) === 'CONTENT_MISSING' && (await this.#deps.partial(content));
      if (!partial) throw error;
      await send(partial);
    });
  };

  async #sendFile(
    head: Head,
    { socket, write, writeExtent }: ServedTransfer,
    file: ChunkFile,
  ): Promise<void> {
    const range = fieldOf(head, 'range');
    const { start, end } = rangeOf(range, file.size);
    if (!file.has(start, end))
      throw new PresageError('CONTENT_MISSING', 'the chunk has not arrived here yet');
    const status = range === undefined ? '200 OK' : '206 Partial Content';
    const place = range === undefined ? '' : `Content-Range: bytes ${start}-${end - 1}/${file.size}\r\n`;
    const writeHead = (length: number, fields = '') =>
      socket.write(`HTTP/1.1 ${status}\r\nContent-Length: ${length}\r\n${place}${fields}\r\n`);
    // Not Content-Encoding, under which a range would refer to the compressed bytes.
    const acceptsZstd = fieldOf(head, 'accept-chunk-encoding') === 'zstd';
    if (start === end) writeHead(0);
    for (let at = start; at < end && !socket.destroyed;) {
      const extent = file.extent(at, end);
      this.#sentAt.set(socket, Number.POSITIVE_INFINITY);
      try {
        if (extent && !(acceptsZstd && extent.length === end - start && mayShrink(extent))) {
          if (at === start) writeHead(end - start);
          at += extent.length;
          await writeExtent(extent);
          continue;
        }
        const buffer = pooled(CHUNK_BYTES);
        const part = await file.read(buffer, at, end);
        const compressed = acceptsZstd && part.length === end - start ? compress(part) : undefined;
        if (compressed) writeHead(compressed.length, 'Chunk-Encoding: zstd\r\n');
        else if (at === start) writeHead(end - start);
        at += part.length;
        await write(compressed ?? part);
        recycle(buffer);
      } finally {
        this.#sentAt.set(socket, performance.now());
      }
    }
  }

  #refused(code: ErrorCode): void {
    this.#deps.metrics.count('transfers_refused_total', { code });
  }
}

/** Looks at the middle of an extent, as `compress` would. */
function mayShrink({ file, position, length }: Extent): boolean {
  const probe = Buffer.allocUnsafe(Math.min(length, PROBE_BYTES));
  file.read([probe], position + ((length - probe.length) >> 1));
  return !isDense(probe);
}

const nameOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress} ${remotePort}`;

const fieldOf = ({ raw }: Head, name: string): string | undefined => headerOf({ rawHeaders: raw }, name);

/** Throws `TRANSFER_RANGE`. */
function rangeOf(header: string | undefined, size: number): { readonly start: number; readonly end: number } {
  if (header === undefined) return { start: 0, end: size };
  const [, first, last] = /^bytes=(\d{1,15})-(\d{0,15})$/.exec(header) ?? [];
  const start = Number(first ?? Number.NaN);
  const end = last === '' ? size : Number(last) + 1;
  if (!(start < end && end <= size)) throw new PresageError('TRANSFER_RANGE', `${header} of ${size} bytes`);
  return { start, end };
}
