import { coded, codeOf, type ErrorCode, PresageError } from '../../../protocol/core/errors.ts';
import type { BlobHash, PopId } from '../../../protocol/core/ids.ts';
import { type BlobAssembler, type Blobs, CHUNK_BYTES } from '../../../protocol/core/ports/blobs.ts';
import type { Metrics } from '../../../protocol/core/ports/metrics.ts';
import type { Peers } from '../../../protocol/core/ports/peers.ts';
import type { Transfers } from '../../../protocol/core/ports/transfers.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { FetchTimes } from '../../../protocol/placement/fetch-times.ts';
import { type ChunkCall, type ChunkFailure, Transfer } from '../../../protocol/replication/transfer.ts';
import type { TransferTokens } from './tokens.ts';

/** An offered replica, with the SHA-256 of each chunk of its blob. */
export interface OfferedContent {
  readonly replica: Replica;
  readonly chunks: readonly BlobHash[];
}

export interface ContentTransferDeps {
  readonly blobs: Blobs;
  readonly transfers: Transfers;
  readonly peers: Peers;
  readonly metrics: Metrics;
  /** Receives how long fetches from peers take. */
  readonly fetchTimes: FetchTimes;
}

export interface ContentTransferOptions {
  /** PoPs that store the blob. */
  readonly holders: readonly PopId[];
  /** PoPs that are still receiving the blob, and serve the chunks that they have. */
  readonly receivers: readonly PopId[];
  readonly tokens: TransferTokens;
  readonly encrypted: boolean;
  readonly signal: AbortSignal;
  /** Resolves when `bytes` more may be received; absent if a client waits. */
  readonly pace?: ((bytes: number) => Promise<void>) | undefined;
  /** Resolves when a client starts to wait. Chunks are then fetched in order. */
  readonly awaited?: Promise<void> | undefined;
  /** The byte at which the client that has caused the transfer will begin to read. */
  readonly firstByte?: number | undefined;
  /** Delays the end of the blob, whose chunks can be read in the meantime. */
  readonly beforeStore?: (() => Promise<void>) | undefined;
  /** Called when a holder has sent a chunk with the wrong hash. */
  damaged(holder: PopId, chunk: number): void;
}

export interface TransferProgress extends Pick<Replica, 'key16' | 'size'> {
  readonly missingBytes: number;
  readonly bytesPerSecond: number;
  /** PoPs that have sent chunks. */
  readonly sources: readonly PopId[];
}

/** Errors after which the transfer stops using a holder. */
const REASONS: Partial<Record<ErrorCode, ChunkFailure>> = {
  CONTENT_MISMATCH: 'useless',
  CONTENT_MISSING: 'useless',
  TRANSFER_IDENTITY: 'useless',
  TRANSFER_UNREACHABLE: 'useless',
};

/** Fetches the chunks of one blob from several PoPs concurrently. */
export class ContentTransfer {
  /** Resolves when the first chunk has arrived. */
  readonly begun: Promise<void>;
  readonly #deps: ContentTransferDeps;
  readonly #content: OfferedContent;
  readonly #options: ContentTransferOptions;
  readonly #begun = Promise.withResolvers<void>();
  readonly #senders = new Set<PopId>();
  #resumedBytes = 0;
  #receivedBytes = 0;
  #diskFailure: PresageError | undefined;

  constructor(deps: ContentTransferDeps, content: OfferedContent, options: ContentTransferOptions) {
    this.#deps = deps;
    this.#content = content;
    this.#options = options;
    this.begun = this.#begun.promise;
  }

  /** Returns the progress of a transfer that has run for `elapsedMs`. */
  progress(elapsedMs: number): TransferProgress {
    const { key16, size } = this.#content.replica;
    return {
      key16,
      size,
      sources: [...this.#senders],
      missingBytes: Math.max(0, size - this.#resumedBytes - this.#receivedBytes),
      bytesPerSecond: (1000 * this.#receivedBytes) / Math.max(1, elapsedMs),
    };
  }

  /** Resolves when the blob is stored. Throws `CONTENT_MISSING`, `STORE_*` or `CANCELLED`; verified chunks are kept. */
  async run(): Promise<void> {
    const { replica, chunks } = this.#content;
    const { holders, receivers, encrypted, pace, awaited } = this.#options;
    const { blobs, peers } = this.#deps;
    const assembler = await blobs.resume(
      { hash: replica.content, size: replica.size, chunks },
      { encrypted },
    );
    this.#resumedBytes = (chunks.length - assembler.missing().length) * CHUNK_BYTES;
    const sources = [...holders, ...receivers].map((pop) => ({ pop, roundTripMs: peers.roundTripMs(pop) }));
    const transfer = new Transfer(assembler.missing(), sources, this.#start());
    if (pace) void awaited?.then(() => transfer.hurry());
    const active = new Set<Promise<void>>();
    try {
      while (!transfer.done) {
        this.#continue(transfer, assembler, active);
        await Promise.race(active);
        if (transfer.begun) this.#begun.resolve();
      }
      await this.#options.beforeStore?.();
      await assembler.finish();
    } catch (error) {
      await Promise.allSettled(active);
      await assembler.abort();
      throw error;
    }
  }

  /** Returns the first chunk to request. Without a client, it differs between PoPs, so that they can exchange chunks. */
  #start(): number {
    const { self, connected } = this.#deps.peers;
    const { pace, firstByte = 0 } = this.#options;
    if (!pace) return Math.floor(firstByte / CHUNK_BYTES);
    const pops = [self, ...connected()].sort();
    return Math.floor((this.#content.chunks.length * pops.indexOf(self)) / pops.length);
  }

  /** Requests as many chunks as the schedule allows now. */
  #continue(transfer: Transfer, assembler: BlobAssembler, active: Set<Promise<void>>): void {
    if (this.#options.signal.aborted) throw new PresageError('CANCELLED');
    if (this.#diskFailure) throw this.#diskFailure;
    if (transfer.exhausted) throw new PresageError('CONTENT_MISSING', 'no holder sent the missing chunks');
    transfer.prefer(assembler.awaited?.() ?? []);
    for (let call = transfer.next(); call; call = transfer.next()) {
      const work = this.#fetch(transfer, assembler, call);
      active.add(work);
      void work.finally(() => active.delete(work));
    }
  }

  /** Fetches one chunk and reports the outcome to `transfer`. Never rejects. */
  async #fetch(transfer: Transfer, assembler: BlobAssembler, { source, index }: ChunkCall): Promise<void> {
    const { transfers, metrics, fetchTimes } = this.#deps;
    const { tokens, signal, pace, receivers, damaged } = this.#options;
    const length = Math.min(CHUNK_BYTES, this.#content.replica.size - index * CHUNK_BYTES);
    try {
      await pace?.(length);
      const ms = await transfers.fetch(source, await tokens.of(source), assembler.request(index), signal);
      fetchTimes.peerTransfer(source, length, ms);
      assembler.written(index);
      transfer.arrived(index);
      this.#receivedBytes += length;
      this.#senders.add(source);
    } catch (error) {
      const code = codeOf(error);
      const isAbsent = code === 'CONTENT_MISSING' && receivers.includes(source);
      if (!isAbsent) metrics.count('chunk_failures_total', { code });
      // A full or failing disk is not the holder's fault, and another holder would not help.
      if (code.startsWith('STORE_')) this.#diskFailure = coded(error);
      if (code === 'CONTENT_MISMATCH') damaged(source, index);
      transfer.failed(index, isAbsent ? 'absent' : (REASONS[code] ?? 'refused'));
    }
  }
}
