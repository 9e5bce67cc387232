import { randomBytes, X509Certificate } from 'node:crypto';
import { transfer } from 'comlink';
import type { TransferRecord } from '../../../protocol/cluster/membership/peer-record.ts';
import { coded, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash, PopId } from '../../../protocol/core/ids.ts';
import type { ChunkRequest } from '../../../protocol/core/ports/blobs.ts';
import type { Thread } from '../../../protocol/core/ports/threads.ts';
import type { Transfers } from '../../../protocol/core/ports/transfers.ts';
import { unlessCancelled, untilTick } from '../../../protocol/core/ports/waiting.ts';
import type { World } from '../../../protocol/core/ports/world.ts';
import type { Endpoint } from '../../config/units.ts';
import { publishReport } from '../../platform/thread-report.ts';
import { startThread } from '../../platform/threads.ts';
import type { BlobPlace } from '../../storage/blobs/chunk-file.ts';
import { ThreadBodyLinks } from './body-links.ts';
import { fingerprintOf, type TransferCertificate } from './certificate.ts';
import type { ServerOptions } from './server.ts';
import type { TransferPeer, TransferThread } from './thread.ts';
import { issueToken } from './token.ts';

// Transfers blobs between PoPs over HTTPS, on a port of their own. Bulk data would compete with clients and consensus
// for the main thread, so a worker thread does this work. It starts with the PoP, because the first transfer often
// comes with a crowd, when processor time is short. It is restarted if it dies.
//
// PoP A wants a blob that B stores. Over libp2p, B gives A a token (`permit`). A then requests the chunks from B's
// transfer port, as ranges of `GET /HASH`. The longer the round trip, the more connections A uses, up to four. B can
// serve the chunks that it has while it is still fetching the others.
//
// - Both sides present a TLS certificate, which must have the fingerprint in their signed peer record.
// - A token holds for one blob, one certificate and one minute. So the transfer thread needs no knowledge of sites.
// - Dismissing a peer closes its connections, whatever tokens it still has.

const HEAP_MB = 256;
const REPORT_MS = 1_000;
/** Delay before a thread that died is replaced, ms. */
const RESTART_MS = 500;
/** Round trip up to which one connection saturates a path, ms. Each further multiple adds a connection. */
const FILLED_MS = 50;
const CONNECTIONS_MAX = 4;

export interface TransferOptions extends BlobPlace {
  readonly certificate: TransferCertificate;
  /** Address of the transfer port. If undefined, this PoP only fetches. */
  readonly listen: Endpoint | undefined;
}

export interface TransferDeps extends Pick<World, 'clock' | 'log' | 'metrics'> {
  /** Measured round trip to a peer, ms. */
  readonly roundTripMs: (pop: PopId) => number | undefined;
  /** Replaces `startTransferThread`, so that tests can terminate the thread. */
  readonly startThread?: typeof startTransferThread;
}

export const startTransferThread = (): Thread<TransferThread> =>
  startThread<TransferThread>(import.meta.url, './thread', { heapMb: HEAP_MB });

/** The main thread's interface to the transfer thread. */
export class HttpsTransfers implements Transfers {
  readonly fingerprint: string;
  readonly bodies: ThreadBodyLinks;
  readonly #options: ServerOptions;
  readonly #deps: TransferDeps;
  readonly #peers = new Map<PopId, TransferPeer>();
  readonly #problems = new Map<PopId, ErrorCode>();
  #listen: Endpoint | undefined;
  /** Undefined while a dead thread awaits its replacement. */
  #thread: Thread<TransferThread> | undefined;
  #closed = false;
  #cancelReport: (() => void) | undefined;

  private constructor({ listen, ...options }: TransferOptions, deps: TransferDeps) {
    this.#options = { ...options, secret: Uint8Array.from(randomBytes(32)) };
    this.#listen = listen;
    this.#deps = deps;
    this.bodies = new ThreadBodyLinks(deps.metrics);
    this.fingerprint = fingerprintOf(new X509Certificate(options.certificate.certificate));
  }

  /** Throws `CONFIG_INVALID` if the address cannot be listened on. */
  static async start(options: TransferOptions, deps: TransferDeps): Promise<HttpsTransfers> {
    const transfers = new HttpsTransfers(options, deps);
    await transfers.#start();
    return transfers;
  }

  /** Address of the transfer port, with the port number that was actually bound. */
  get address(): Endpoint | undefined {
    return this.#listen;
  }

  /** Allows transfers with a PoP, or updates its endpoints. */
  admit(pop: PopId, { fingerprint, addresses }: TransferRecord): void {
    const peer = { pop, fingerprint, addresses: addresses.map(addressOf) };
    this.#peers.set(pop, peer);
    this.#problems.delete(pop);
    void this.#thread?.remote.admit(peer).catch(() => undefined);
  }

  /** Ends all connections with a PoP. */
  dismiss(pop: PopId): void {
    this.#peers.delete(pop);
    this.#problems.delete(pop);
    void this.#thread?.remote.dismiss(pop).catch(() => undefined);
  }

  permit(pop: PopId, content: BlobHash): string {
    const peer = this.#peers.get(pop);
    if (!peer) throw new PresageError('PEER_UNKNOWN', 'the record of the peer names no certificate');
    return issueToken(this.#options.secret, peer.fingerprint, content);
  }

  prepare(pop: PopId): void {
    void this.#thread?.remote.prepare(pop, this.#connectionsTo(pop)).catch(() => undefined);
  }

  async fetch(pop: PopId, token: string, chunk: ChunkRequest, signal?: AbortSignal): Promise<number> {
    const remote = this.#thread?.remote;
    if (!remote) throw new PresageError('WORKER_FAILED');
    const fetching = remote.fetch(pop, this.#connectionsTo(pop), token, chunk);
    const outcome = await unlessCancelled(fetching, signal);
    const failure = typeof outcome === 'number' ? undefined : outcome;
    const isProblem = failure?.code === 'TRANSFER_UNREACHABLE' || failure?.code === 'TRANSFER_IDENTITY';
    if (isProblem) this.#problems.set(pop, failure.code);
    else this.#problems.delete(pop);
    if (typeof outcome === 'number') return outcome;
    throw new PresageError(outcome.code, outcome.message);
  }

  async receivers(): Promise<number> {
    return (await this.#thread?.remote.receivers()) ?? 0;
  }

  problem(pop: PopId): ErrorCode | undefined {
    return this.#problems.get(pop);
  }

  async close(): Promise<void> {
    this.#closed = true;
    this.#cancelReport?.();
    await this.#thread?.remote.close().catch(() => undefined);
    await this.#thread?.terminate();
  }

  #connectionsTo(pop: PopId): number {
    return Math.min(CONNECTIONS_MAX, 1 + Math.floor((this.#deps.roundTripMs(pop) ?? 0) / FILLED_MS));
  }

  /** The thread takes calls immediately, and runs them once it has started. */
  async #start(): Promise<void> {
    const listen = this.#listen;
    const thread = (this.#deps.startThread ?? startTransferThread)();
    this.#thread = thread;
    const bodies = this.bodies.attach();
    thread.died.catch(() => this.bodies.detach());
    const port = await thread.remote
      .start(this.#options, [...this.#peers.values()], listen, transfer(bodies, [bodies]))
      .catch(coded);
    if (typeof port === 'object') {
      this.#thread = undefined;
      await thread.terminate();
      throw new PresageError(port.code, `p2p.transfer: ${port.message}`);
    }
    this.#listen = listen && { ...listen, port };
    this.#scheduleReport();
    thread.died.catch((error: unknown) => {
      this.#thread = undefined;
      this.#replace(error);
    });
  }

  #replace(error: unknown): void {
    if (this.#closed) return;
    this.#deps.metrics.count('errors_total', { code: 'WORKER_FAILED' });
    this.#deps.log.error('transfer thread died; restarting it', { error: coded(error).message });
    this.#deps.clock.after(RESTART_MS, () => {
      if (!this.#closed) this.#start().catch((failure: unknown) => this.#replace(failure));
    });
  }

  #scheduleReport(): void {
    this.#cancelReport?.();
    if (this.#closed) return;
    this.#cancelReport = this.#deps.clock.after(untilTick(this.#deps.clock, REPORT_MS), async () => {
      const report = await this.#thread?.remote.report().catch(() => undefined);
      if (report) publishReport(report, this.#deps.metrics, this.#deps.log);
      this.#scheduleReport();
    });
  }
}

/** Host and port of a multiaddr such as `/ip4/192.0.2.1/tcp/7401`. */
function addressOf(multiaddr: string): Endpoint {
  const [, , host = '', , port] = multiaddr.split('/');
  return { host, port: Number(port) };
}
