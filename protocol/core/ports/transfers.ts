import type { ErrorCode } from '../errors.ts';
import type { BlobHash, PopId } from '../ids.ts';
import type { ChunkRequest } from './blobs.ts';

/** Moves blobs between the blob stores of PoPs. */
export interface Transfers {
  /** Returns a token with which `peer` may fetch a blob of this PoP for a minute. */
  permit(peer: PopId, content: BlobHash): string;
  /** Starts to connect to a peer from which chunks will soon be fetched. */
  prepare(peer: PopId): void;
  /**
   * Fetches a chunk from a peer that returned `token`, verifies it and writes it to the partial blob. Resolves with
   * the time from its first byte to its last one, ms. Throws `CONTENT_MISMATCH`, `TRANSFER_*`, `PEER_*`, `WIRE_*`,
   * `STORE_*`, `WORKER_FAILED` or `CANCELLED`.
   */
  fetch(
    peer: PopId,
    token: string,
    chunk: ChunkRequest,
    signal?: AbortSignal,
    /** Called if peers can fetch a blob of one chunk from this PoP before it is stored. */
    forwardable?: () => void,
  ): Promise<number>;
  /** Returns the number of peers that are fetching blobs from this PoP. */
  receivers(): Promise<number>;
  /** Returns the error of the last connection to a peer's transfer port, or undefined if it succeeded. */
  problem(peer: PopId): ErrorCode | undefined;
}
