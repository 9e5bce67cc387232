import type { MessagePort } from 'node:worker_threads';
import { BoundedMap } from '../../../protocol/core/bounded-map.ts';
import { coded, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash, PopId } from '../../../protocol/core/ids.ts';
import { CHUNK_BYTES, type ChunkRequest } from '../../../protocol/core/ports/blobs.ts';
import type { Endpoint } from '../../config/units.ts';
import { ThreadRecords, type ThreadReport } from '../../platform/thread-report.ts';
import { exposeThread } from '../../platform/threads.ts';
import { ChunkFile } from '../../storage/blobs/chunk-file.ts';
import { PeerConnection } from './connection.ts';
import { LinkEnds } from './link-ends.ts';
import { type ServerOptions, TransferServer } from './server.ts';
import { SharedFiles } from './shared-files.ts';

/** Number of pending requests per connection at which another connection is opened. */
const LOAD_MAX = 2;
const ARRIVING_MAX = 1_024;

/** The transfer endpoints of a PoP, from its signed peer record. */
export interface TransferPeer {
  readonly pop: PopId;
  readonly fingerprint: string;
  readonly addresses: readonly Endpoint[];
}

/** An error as plain data, because an `Error` loses its code between threads. */
export interface TransferFailure {
  readonly code: ErrorCode;
  readonly message: string;
}

interface Link {
  readonly opening: Promise<PeerConnection>;
  connection: PeerConnection | undefined;
  /** Number of fetches in progress. */
  load: number;
}

/** Sends and receives blobs in a worker thread, so that encryption, hashes and the disk do not delay clients. */
export class TransferThread {
  readonly #records = new ThreadRecords();
  readonly #files = new SharedFiles<ChunkFile>();
  /** The latest assembler of each blob that is arriving. */
  readonly #assemblers = new BoundedMap<BlobHash, number>(ARRIVING_MAX);
  readonly #peers = new Map<PopId, TransferPeer>();
  readonly #links = new Map<PopId, Set<Link>>();
  #options: ServerOptions | undefined;
  #server: TransferServer | undefined;
  #bodies: LinkEnds | undefined;

  /** Serves peers at an address; returns the port. */
  async start(
    options: ServerOptions,
    peers: readonly TransferPeer[],
    listen: Endpoint | undefined,
    bodyPort: MessagePort,
  ): Promise<number | TransferFailure> {
    this.#options = options;
    const bodies = new LinkEnds(bodyPort, options.certificate, (pop) => this.#peers.get(pop));
    this.#bodies = bodies;
    this.#server = new TransferServer(options, {
      serveLink: (child, link, connection) => bodies.serve(child, link, connection),
      metrics: this.#records.metrics,
      partial: (content) => this.#files.get(`${this.#assemblers.get(content)}`),
    });
    for (const peer of peers) this.admit(peer);
    try {
      return listen ? await this.#server.listen(listen.host, listen.port) : 0;
    } catch (error) {
      return { code: 'CONFIG_INVALID', message: (error as Error).message };
    }
  }

  /** Allows transfers with a PoP, or updates its endpoints. */
  admit(peer: TransferPeer): void {
    const known = this.#peers.get(peer.pop);
    if (known && known.fingerprint !== peer.fingerprint) this.#disconnect(peer.pop);
    this.#peers.set(peer.pop, peer);
    this.#server?.admit(peer.pop, peer.fingerprint);
  }

  /** Ends all connections with a PoP. */
  dismiss(pop: PopId): void {
    this.#peers.delete(pop);
    this.#server?.dismiss(pop);
    this.#disconnect(pop);
  }

  /** Implements `Transfers.prepare`. */
  prepare(pop: PopId, connections: number): void {
    const links = this.#linksTo(pop);
    while (links.size < connections) this.#open(pop, links);
  }

  /** Implements `Transfers.fetch`, using at most `connections` connections to the peer. */
  async fetch(
    pop: PopId,
    connections: number,
    token: string,
    chunk: ChunkRequest,
  ): Promise<number | TransferFailure> {
    try {
      return await this.#fetch(pop, connections, token, chunk);
    } catch (error) {
      const { code, message } = coded(error);
      return { code, message };
    }
  }

  receivers(): number {
    return this.#server?.receivers() ?? 0;
  }

  report(): ThreadReport {
    return this.#records.take();
  }

  close(): void {
    this.#server?.close();
    for (const pop of this.#peers.keys()) this.#disconnect(pop);
  }

  async #fetch(pop: PopId, connections: number, token: string, chunk: ChunkRequest): Promise<number> {
    const { content, size, index, assembler } = chunk;
    this.#assemblers.set(content, assembler);
    const start = index * CHUNK_BYTES;
    const length = Math.min(CHUNK_BYTES, size - start);
    return this.#files.use(
      `${assembler}`,
      () => ChunkFile.openPartial(this.#options!, chunk),
      (file) =>
        this.#withConnection(pop, connections, (connection) =>
          connection.fetch({
            content,
            token,
            start,
            length,
            accept: (bytes) => file.write(chunk, bytes),
          }),
        ),
    );
  }

  /** Calls `work` with the least loaded connection to a peer. */
  async #withConnection(
    pop: PopId,
    connections: number,
    work: (connection: PeerConnection) => Promise<number>,
  ): Promise<number> {
    const links = this.#linksTo(pop);
    let [link] = [...links].sort((a, b) => a.load - b.load);
    if (!link || (link.load >= LOAD_MAX && links.size < connections)) link = this.#open(pop, links);
    link.load += 1;
    try {
      return await work(await link.opening);
    } finally {
      link.load -= 1;
    }
  }

  /** Returns the connections to a peer that are open or opening. */
  #linksTo(pop: PopId): Set<Link> {
    const links = this.#links.getOrInsertComputed(pop, () => new Set());
    for (const link of links) if (link.connection?.isOpen === false) links.delete(link);
    return links;
  }

  #open(pop: PopId, links: Set<Link>): Link {
    const link: Link = { opening: this.#connect(pop), connection: undefined, load: 0 };
    link.opening.then(
      (connection) => {
        link.connection = connection;
      },
      () => links.delete(link),
    );
    links.add(link);
    return link;
  }

  /** Tries the addresses of a peer in order. */
  async #connect(pop: PopId): Promise<PeerConnection> {
    const peer = this.#peers.get(pop);
    let failure = new PresageError('TRANSFER_UNREACHABLE', 'the peer has no transfer port');
    if (!peer) throw failure;
    const { fingerprint, addresses } = peer;
    for (const address of addresses) {
      try {
        const { certificate: own } = this.#options!;
        return await PeerConnection.open(address, { fingerprint, own });
      } catch (error) {
        failure = coded(error);
      }
    }
    throw failure;
  }

  #disconnect(pop: PopId): void {
    for (const { opening } of this.#links.get(pop) ?? [])
      opening.then((connection) => connection.close()).catch(() => undefined);
    this.#links.delete(pop);
    this.#bodies?.disconnect(pop);
  }
}

exposeThread(() => new TransferThread());
