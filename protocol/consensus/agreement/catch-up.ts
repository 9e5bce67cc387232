import { BoundedMap } from '../../core/bounded-map.ts';
import type { PopId } from '../../core/ids.ts';
import type { Random } from '../../core/ports/random.ts';
import { JOIN_MS, LAGGARD_MS, SYNC_MS } from './limits.ts';

/** Number of past heights whose time of decision is kept. */
const HEIGHTS = 16;
/** Minimum interval between unrequested decisions to one peer, ms. */
const UNREQUESTED_MS = 1_000;
const PEERS = 1_024;

/** Decides which peer to ask for missed decisions, and which peers have missed one. */
export class CatchUp {
  readonly #random: Random;
  /** Peers that are at a later height than this PoP. */
  readonly #ahead = new Set<PopId>();
  readonly #decidedAt = new BoundedMap<number, number>(HEIGHTS);
  /** When each peer was last sent an unrequested decision. */
  readonly #sentAt = new BoundedMap<PopId, number>(PEERS);
  #askedAt = Number.NEGATIVE_INFINITY;
  /** When `nextPeer` returns a peer. */
  askAt = Number.POSITIVE_INFINITY;

  constructor(random: Random) {
    this.#random = random;
  }

  /** Records that a peer is ahead. `askAt` is a little later, because the missing messages are usually in transit. */
  noteAhead(peer: PopId, now: number): void {
    this.#ahead.add(peer);
    if (this.askAt === Number.POSITIVE_INFINITY)
      this.askAt = Math.max(now + SYNC_MS, this.#askedAt + SYNC_MS);
  }

  /** The peer to ask now, if it is time. A random one, so that one false claim cannot prevent the catch-up. */
  nextPeer(now: number): PopId | undefined {
    if (now < this.askAt) return undefined;
    this.askAt = Number.POSITIVE_INFINITY;
    const peers = [...this.#ahead];
    this.#ahead.clear();
    this.#askedAt = now;
    return peers[Math.floor(this.#random.float() * peers.length)];
  }

  /** Forgets which peers were ahead, as this PoP may have caught up with them. */
  heightDecided(height: number, now: number): void {
    this.#ahead.clear();
    this.askAt = Number.POSITIVE_INFINITY;
    this.#decidedAt.set(height, now);
  }

  /** Whether to send the decision to a peer that has just voted at a past height. */
  needsDecision(peer: PopId, height: number, now: number): boolean {
    const decidedAt = this.#decidedAt.get(height);
    if (decidedAt !== undefined && now - decidedAt < LAGGARD_MS) return false;
    if (now - (this.#sentAt.get(peer) ?? Number.NEGATIVE_INFINITY) < UNREQUESTED_MS) return false;
    this.#sentAt.set(peer, now);
    return true;
  }
}

/** Timing of a PoP without a vote: it regularly asks members for decisions, and for admission if it wants to join. */
export class JoinRequests {
  /** The `join` operation, if this PoP wants to join. */
  operation: Uint8Array | undefined;
  /** When to ask next. */
  at = Number.POSITIVE_INFINITY;
  readonly #random: Random;

  constructor(random: Random) {
    this.#random = random;
  }

  /** The members to ask now: `count` random ones if it is time, or none. */
  due(now: number, members: readonly PopId[], count: number): PopId[] {
    if (now < this.at) return [];
    this.at = now + JOIN_MS;
    const left = [...members];
    const picked: PopId[] = [];
    while (picked.length < count && left.length > 0) {
      picked.push(...left.splice(Math.floor(this.#random.float() * left.length), 1));
    }
    return picked;
  }
}
