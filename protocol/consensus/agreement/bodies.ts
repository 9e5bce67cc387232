import type { Random } from '../../core/ports/random.ts';
import { digestOf, heightKey } from './header.ts';
import { BODY_RETRY_MS } from './limits.ts';
import { type Digest, MAX_BODY_BYTES } from './messages.ts';
import type { ConsensusRecords, ConsensusWrite } from './steps.ts';

/** Number of heights whose bodies are kept, including the active one. */
const KEPT_HEIGHTS = 3;
/** Maximum size of all bodies of one height together. */
const HEIGHT_BYTES = 4 << 20;
/**
 * Maximum size of a body that is sent with its PROPOSE. PoPs request larger ones, because gossip delivers several
 * copies of each message: with five PoPs, five times the bytes for 30 ms less.
 */
const INLINE_BYTES = 8 * 1024;

/** Maximum size of a body in a roster of `size`, bytes. */
export const bodyLimit = (size: number): number => Math.min(MAX_BODY_BYTES, Math.floor(HEIGHT_BYTES / size));

/** Whether a PROPOSE includes a body of this length. */
export const isInline = (length: number): boolean => length <= INLINE_BYTES;

interface Held {
  readonly height: number;
  readonly bytes: Uint8Array;
  /** Whether it is on disk, or about to be. Bodies must be there before this PoP echoes them. */
  stored: boolean;
}
interface Wanted {
  readonly slot: number;
  nextAt: number;
  tries: number;
}

/** Bodies of proposals by digest: those that this PoP has, and those that it must request. */
export class Bodies {
  readonly #held = new Map<Digest, Held>();
  readonly #wanted = new Map<Digest, Wanted>();
  readonly #random: Random;

  constructor(random: Random) {
    this.#random = random;
  }

  get(id: Digest): Uint8Array | undefined {
    return this.#held.get(id)?.bytes;
  }

  hold(id: Digest, bytes: Uint8Array, height: number): void {
    this.#wanted.delete(id);
    if (!this.#held.has(id)) this.#held.set(id, { height, bytes, stored: false });
  }

  /** The write that stores a body, if it is not stored yet. */
  store(id: Digest): ConsensusWrite[] {
    const held = this.#held.get(id);
    if (!held || held.stored) return [];
    held.stored = true;
    return [{ table: 'body', key: `${heightKey(held.height)}/${id}`, value: held.bytes }];
  }

  /** Requests a body from the PoP in `slot`, unless it is known. */
  want(id: Digest, slot: number, now: number): void {
    if (!this.#held.has(id) && !this.#wanted.has(id)) this.#wanted.set(id, { slot, nextAt: now, tries: 0 });
  }

  /** Accepts a body that was requested. Returns false for any other. */
  receive(id: Digest, bytes: Uint8Array, height: number, limit: number): boolean {
    if (!this.#wanted.has(id) || bytes.length > limit || digestOf(bytes) !== id) return false;
    this.hold(id, bytes, height);
    return true;
  }

  /** When the next request is due. */
  get nextAt(): number {
    let at = Number.POSITIVE_INFINITY;
    for (const { nextAt } of this.#wanted.values()) at = Math.min(at, nextAt);
    return at;
  }

  /**
   * The requests to send now, and to which slot. The first request for a body is to its proposer, later ones to random
   * members that have echoed it. `echoers` returns their slots.
   */
  due(now: number, echoers: (slot: number, id: Digest) => readonly number[]): [slot: number, id: Digest][] {
    const requests: [number, Digest][] = [];
    for (const [id, wanted] of this.#wanted) {
      if (wanted.nextAt > now) continue;
      const others = echoers(wanted.slot, id);
      const pick = others[Math.floor(this.#random.float() * others.length)];
      requests.push([wanted.tries === 0 ? wanted.slot : (pick ?? wanted.slot), id]);
      wanted.tries += 1;
      wanted.nextAt = now + BODY_RETRY_MS;
    }
    return requests;
  }

  /** Starts a new height: cancels all requests and deletes old bodies. Returns the writes that this takes. */
  begin(height: number): ConsensusWrite[] {
    this.#wanted.clear();
    const writes: ConsensusWrite[] = [];
    for (const [id, held] of this.#held) {
      if (held.height > height - KEPT_HEIGHTS) continue;
      this.#held.delete(id);
      if (held.stored)
        writes.push({ table: 'body', key: `${heightKey(held.height)}/${id}`, value: undefined });
    }
    return writes;
  }

  /** Restores the stored bodies. Returns the number of damaged records. */
  restore(records: ConsensusRecords): number {
    let damaged = 0;
    for (const [key, bytes] of records.body) {
      const [height, id] = key.split('/');
      if (id !== undefined && digestOf(bytes) === id) {
        this.#held.set(id, { height: Number(height), bytes, stored: true });
      } else damaged += 1;
    }
    return damaged;
  }
}
