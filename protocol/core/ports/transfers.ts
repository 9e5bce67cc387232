import type { ErrorCode } from '../errors.ts';
import type { BlobHash, PopId } from '../ids.ts';
import type { ChunkRequest } from './blobs.ts';
import type { Piece } from './extents.ts';

/** Moves blobs between the blob stores of PoPs. */
export interface Transfers {
  /** If absent, the bodies of parents travel in their calls. */
  readonly bodies?: BodyLinks;
  /** Returns a token with which `peer` may fetch a blob of this PoP for a minute. */
  permit(peer: PopId, content: BlobHash): string;
  /** Starts to connect to a peer from which chunks will soon be fetched. */
  prepare(peer: PopId): void;
  /**
   * Fetches a chunk from a peer that returned `token`, verifies it and writes it to the partial blob. Resolves with
   * the time from its first byte to its last one, ms. Throws `CONTENT_MISMATCH`, `TRANSFER_*`, `PEER_*`, `WIRE_*`,
   * `STORE_*`, `WORKER_FAILED` or `CANCELLED`.
   */
  fetch(peer: PopId, token: string, chunk: ChunkRequest, signal?: AbortSignal): Promise<number>;
  /** Returns the number of peers that are fetching blobs from this PoP. */
  receivers(): Promise<number>;
  /** Returns the error of the last connection to a peer's transfer port, or undefined if it succeeded. */
  problem(peer: PopId): ErrorCode | undefined;
}

/** Connections on which parents send long bodies to their children. A child numbers its links and its responses. */
export interface BodyLinks {
  /** Connects to a parent. Returns a function that closes the link. */
  open(parent: PopId, link: number, receiver: LinkReceiver): () => void;
  /** Returns the way for one response, if the child has this link open. */
  senderOf(child: PopId, link: number, response: number): LinkSender | undefined;
}

/** Bytes of a body, or an encoded `ParentPart`. */
export interface LinkedBytes {
  readonly kind: 'piece' | 'part';
  readonly bytes: Buffer;
}

export interface LinkReceiver {
  opened(): void;
  received(response: number, linked: LinkedBytes): void;
  /** Called once, also if the link has never opened. */
  closed(): void;
}

/** Both methods resolve when the connection has taken the bytes, and keep the order of their calls. */
export interface LinkSender {
  /** See `SendPart`. */
  part(bytes: readonly Uint8Array[]): Promise<void>;
  /** Takes at most a chunk. Throws `TRANSFER_UNREACHABLE`, or the error of an extent's file. */
  piece(piece: Piece, mayCompress: boolean): Promise<void>;
}
