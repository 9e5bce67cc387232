import { createHash } from 'node:crypto';
import { COMMITTEE_SIZE } from '../../cluster/charter/terms.ts';
import type { Key16, PopId } from '../../core/ids.ts';
import { hash32, mixedCandidate, mixedKey, weightOfMixed } from '../../core/math/rendezvous.ts';
import { MAX_ROSTER } from '../agreement/messages.ts';
import { quorumOf } from '../agreement/quorum.ts';
import type { Electorate } from './aggregation.ts';

/** Smallest roster with committees. In smaller ones every PoP forecasts every key, which costs little and is safer. */
export const COMMITTEES_FROM = 60;
/** Number of heights for which committees stay the same, so that members can learn from their own errors. */
export const ERA_HEIGHTS = 120;

/**
 * Which PoPs forecast which key. In a large roster, these are the first k of a rendezvous hash of (key, seed, peer id).
 * A key is then safe only while fewer than a third of its committee are Byzantine.
 */
export class Committees implements Electorate {
  /** Members of a committee. */
  readonly size: number;
  /** Maximum number of Byzantine members of a committee that the aggregation tolerates. */
  readonly maxFaulty: number;
  /** Hashes of the PoPs, by slot; undefined if all PoPs forecast all keys. */
  readonly #hashes: readonly number[] | undefined;
  readonly #slots: ReadonlyMap<PopId, number>;

  /**
   * @param roster in slot order
   * @param seed chain hash, 64 hex digits
   * @param size k; 0 turns committees off
   */
  constructor(roster: readonly PopId[], seed: string, size: number = COMMITTEE_SIZE) {
    const isLimited = size > 0 && roster.length >= COMMITTEES_FROM && size < roster.length;
    this.size = isLimited ? size : roster.length;
    this.maxFaulty = quorumOf(Math.max(1, this.size)).maxFaulty;
    this.#slots = new Map(roster.map((pop, slot) => [pop, slot]));
    if (isLimited) this.#hashes = roster.map((pop) => mixedCandidate(memberHash(seed, pop)));
  }

  /** Slots of a key's committee, highest rank first; undefined if all PoPs forecast all keys. */
  committee(key16: Key16): readonly number[] | undefined {
    if (this.#hashes === undefined) return undefined;
    const key = mixedKey(hash32(key16));
    const ranks: number[] = [];
    let slot = 0;
    for (const hash of this.#hashes) {
      const rank = rankOf(key, hash, slot);
      slot += 1;
      // In a full committee, a new member replaces the last one if it has a higher rank.
      let at = Math.min(ranks.length, this.size - 1);
      const last = ranks[at];
      if (last !== undefined && last > rank) continue;
      while (at > 0) {
        const before = ranks[at - 1];
        if (before === undefined || before > rank) break;
        ranks[at] = before;
        at -= 1;
      }
      ranks[at] = rank;
    }
    return ranks.map(slotOfRank);
  }

  /** Whether a PoP forecasts a key. */
  includes(key16: Key16, pop: PopId): boolean {
    const slot = this.#slots.get(pop);
    if (slot === undefined) return false;
    const own = this.#hashes?.[slot];
    if (this.#hashes === undefined || own === undefined) return true;
    const key = mixedKey(hash32(key16));
    const ownRank = rankOf(key, own, slot);
    let before = 0;
    let other = 0;
    for (const hash of this.#hashes) {
      if (rankOf(key, hash, other) > ownRank) before += 1;
      if (before >= this.size) return false;
      other += 1;
    }
    return true;
  }
}

/** A cryptographic hash, so that no PoP can choose a key pair that gets into certain committees. */
function memberHash(seed: string, pop: PopId): number {
  return createHash('sha256').update(seed).update(pop).digest().readUInt32BE();
}

/** Rank of a member for a key: by weight, then by the lower slot. One number keeps the loops above fast. */
const rankOf = (key: number, hash: number, slot: number): number =>
  weightOfMixed(key, hash) * MAX_ROSTER + (MAX_ROSTER - 1 - slot);

const slotOfRank = (rank: number): number => MAX_ROSTER - 1 - (rank % MAX_ROSTER);
