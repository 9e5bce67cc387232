import type { PopId } from '../../../protocol/core/ids.ts';
import type { StreamProtocol } from '../../../protocol/core/ports/streams.ts';

/**
 * Slots of one peer, as a multiple of the protocol's concurrency. It is above 1 because the client considers a
 * cancelled or answered call finished before the server does.
 */
export const PEER_FACTOR = 2;
/** Slots of all peers together, as a multiple of the protocol's concurrency. */
const TOTAL_FACTOR = 8;
/** Maximum size of the requests in the slots of one peer, and of all peers. The largest request has 16 MiB. */
const PEER_BYTES = 32 << 20;
const TOTAL_BYTES = 256 << 20;

interface Usage {
  slots: number;
  bytes: number;
}

interface PeerUsage extends Usage {
  /** Calls whose handler still runs although their stream has closed. */
  abandoned: number;
}

/** The slots of one request stream. */
export interface StreamSlots {
  /** Reserves a slot for a request of this size. Returns a function that ends the call, or `undefined` if none is free. */
  take(bytes: number): (() => void) | undefined;
  /** Releases all slots, whether or not their calls have ended. */
  close(): void;
}

/** Limits the calls of one protocol that this PoP serves concurrently. Each slot belongs to the stream that took it. */
export class CallSlots {
  readonly #concurrency: number;
  readonly #total: Usage = { slots: 0, bytes: 0 };
  readonly #peers = new Map<PopId, PeerUsage>();

  constructor({ concurrency }: Pick<StreamProtocol, 'concurrency'>) {
    this.#concurrency = concurrency;
  }

  usedBy(peer: PopId): number {
    return this.#peers.get(peer)?.slots ?? 0;
  }

  open(peer: PopId): StreamSlots {
    const own = this.#peers.getOrInsertComputed(peer, () => ({ slots: 0, bytes: 0, abandoned: 0 }));
    const stream: Usage = { slots: 0, bytes: 0 };
    let isClosed = false;
    const add = (slots: number, bytes: number) => {
      for (const usage of [stream, own, this.#total]) {
        usage.slots += slots;
        usage.bytes += bytes;
      }
    };
    return {
      take: (bytes) => {
        if (isClosed || !this.#hasRoom(own, bytes)) return undefined;
        add(1, bytes);
        return () => {
          if (isClosed) own.abandoned -= 1;
          else add(-1, -bytes);
        };
      },
      close: () => {
        isClosed = true;
        own.abandoned += stream.slots;
        add(-stream.slots, -stream.bytes);
      },
    };
  }

  #hasRoom(own: PeerUsage, bytes: number): boolean {
    const allSlots = TOTAL_FACTOR * this.#concurrency;
    // Otherwise a peer could start any number of handlers by closing its streams.
    if (own.abandoned >= allSlots) return false;
    if (own.slots >= PEER_FACTOR * this.#concurrency || own.bytes + bytes > PEER_BYTES) return false;
    return this.#total.slots < allSlots && this.#total.bytes + bytes <= TOTAL_BYTES;
  }
}
