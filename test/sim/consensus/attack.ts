import { hasBit, newBits, setBit } from '../../../protocol/consensus/agreement/bitfield.ts';
import type {
  ConsensusMessage,
  RoundVotes,
  VoteMessage,
} from '../../../protocol/consensus/agreement/messages.ts';
import { quorumOf } from '../../../protocol/consensus/agreement/quorum.ts';
import type { ConsensusWorld } from '../world/consensus-world.ts';

/**
 * Targeted attacks on the protocol, as opposed to random faults:
 * - `camps`: the honest PoPs are partitioned into two camps, and each Byzantine PoP runs once in each.
 * - `wedge`: a Byzantine proposal is hidden from some PoPs, so that its slot is contested. A single PoP decides
 *   the slot in the first round, and the Byzantine PoPs then stop voting on it.
 * - `sway`: like `wedge`, but the Byzantine PoPs then vote for the opposite, and the decider's votes are lost.
 * - `gag`: one PoP's votes are lost from its first AUX on, while the Byzantine PoPs send 0 to all other PoPs.
 * - `belated`: votes are fast and proposals are slow.
 * - `drought`: half of all messages are lost.
 * - `relapse`: PoPs crash repeatedly, mostly before their latest votes are on disk.
 */
export const ATTACKS = ['camps', 'wedge', 'sway', 'gag', 'belated', 'drought', 'relapse'] as const;
export type AttackKind = (typeof ATTACKS)[number];
/** Attacks that dictate the votes of the Byzantine PoPs. */
const SCRIPTED: ReadonlySet<AttackKind> = new Set(['wedge', 'sway', 'gag']);

/** Returns the attacks that are possible in a cluster of `size` PoPs. */
export function attacksOn(size: number): AttackKind[] {
  const { maxFaulty: liars } = quorumOf(size);
  return ATTACKS.filter((kind) => {
    if (SCRIPTED.has(kind)) return liars > 0 && (kind === 'gag' || size === 3 * liars + 1);
    return size > 1;
  });
}

/** An adversary that reads all messages and controls the links and the Byzantine PoPs. */
export class Attack {
  readonly kind: AttackKind;
  /** Camp (0 or 1) of each PoP. */
  readonly side: number[];
  readonly #size: number;
  readonly #liars: ReadonlySet<number>;
  /** The PoP that decides before all others. */
  readonly #decider: number;
  readonly #victims: ReadonlySet<number>;
  /** Honest PoPs whose messages still reach the victims. */
  readonly #audible: ReadonlySet<number>;
  /** The contested slot, which belongs to a Byzantine PoP. */
  readonly #slot: number;
  #active = true;
  #seq = 1_000;

  constructor(kind: AttackKind, world: ConsensusWorld, size: number, liars: ReadonlySet<number>) {
    this.kind = kind;
    this.#size = size;
    this.#liars = liars;
    const honest = world
      .shuffled(Array.from({ length: size }, (_, index) => index))
      .filter((i) => !liars.has(i));
    this.side = Array.from({ length: size }, () => world.between(0, 2));
    for (const [place, index] of honest.entries()) this.side[index] = place % 2;
    const { quorum } = quorumOf(size);
    const most = Math.max(1, size - quorum);
    const dark = honest.slice(1, 1 + world.between(1, most + 1));
    this.#decider = honest[0]!;
    this.#victims = new Set(dark);
    const heard = Math.max(0, quorum - liars.size - dark.length);
    this.#audible = new Set(honest.slice(1 + dark.length, 1 + dark.length + heard));
    this.#slot = [...liars][0] ?? 0;
  }

  /** Whether the attack dictates what the Byzantine PoPs send. */
  get scripted(): boolean {
    return SCRIPTED.has(this.kind);
  }

  /** Restores all links. The Byzantine PoPs continue to misbehave. */
  stop(): void {
    this.#active = false;
  }

  /** Returns the extra delay of a message between honest PoPs, ms; infinity if it is lost. */
  delay(from: number, to: number, message: ConsensusMessage): number {
    if (!this.#active) return 0;
    if (this.kind === 'camps') return this.side[from] === this.side[to] ? 0 : Number.POSITIVE_INFINITY;
    if (this.kind === 'belated') return message.kind === 'propose' || message.kind === 'body' ? 3_000 : 0;
    if (!this.scripted || this.#liars.has(from) || this.#liars.has(to)) return 0;
    if (message.kind === 'decision') return Number.POSITIVE_INFINITY;
    if (from === this.#decider && message.kind === 'vote') {
      if (this.kind === 'gag' && hasVoted(message)) return Number.POSITIVE_INFINITY;
      if (this.kind === 'sway' && hasBit(message.decided[1], this.#slot)) return Number.POSITIVE_INFINITY;
    }
    if (this.kind === 'gag' || !this.#victims.has(to) || this.#victims.has(from)) return 0;
    return this.#audible.has(from) ? 0 : Number.POSITIVE_INFINITY;
  }

  /** Returns the messages that a Byzantine PoP sends instead of `message`. */
  tamper(from: number, to: number, message: ConsensusMessage): ConsensusMessage[] {
    const hidden = this.kind !== 'gag' && this.#victims.has(to);
    switch (message.kind) {
      case 'propose':
        return hidden && from === this.#slot ? [] : [message];
      case 'echo':
        if (!hidden) return [message];
        return [{ ...message, echoes: message.echoes.filter(([slot]) => slot !== this.#slot) }];
      case 'vote':
        return [this.#vote(message, to, hidden)];
      case 'decision':
      case 'body':
        return [];
      default:
        return [message];
    }
  }

  #vote(message: VoteMessage, to: number, hidden: boolean): VoteMessage {
    const decisive = to === this.#decider;
    const slots = this.kind === 'gag' ? Array.from({ length: this.#size }, (_, slot) => slot) : [this.#slot];
    const length = this.kind === 'wedge' ? Math.max(1, message.rounds.length) : message.rounds.length + 4;
    const rounds = Array.from({ length }, (_, round): RoundVotes => {
      const [zero, one, aux0, aux1] = message.rounds[round] ?? [];
      const votes = [this.#copy(zero), this.#copy(one), this.#copy(aux0), this.#copy(aux1)] as const;
      for (const slot of slots) {
        for (const bits of votes) clearBit(bits, slot);
        if (this.kind === 'wedge' && round > 0) continue;
        setBit(votes[0], slot);
        if (round > 0) setBit(votes[1], slot);
        setBit(votes[decisive ? 3 : 2], slot);
      }
      return votes;
    });
    const ready = this.#copy(message.ready);
    const decided = [this.#copy(message.decided[0]), this.#copy(message.decided[1])] as const;
    for (const slot of slots) for (const bits of decided) clearBit(bits, slot);
    if (hidden) clearBit(ready, this.#slot);
    else if (this.kind !== 'gag') setBit(ready, this.#slot);
    const alternative = message.alternative.filter(([slot]) => slot !== this.#slot);
    return { ...message, seq: ++this.#seq, ready, alternative, rounds, decided, commit: undefined };
  }

  #copy(bits: Uint8Array | undefined): Uint8Array {
    const copy = newBits(this.#size);
    if (bits) copy.set(bits.subarray(0, copy.length));
    return copy;
  }
}

function clearBit(bits: Uint8Array, slot: number): void {
  bits[slot >> 3]! &= ~(1 << (slot & 7));
}

const hasVoted = ({ rounds }: VoteMessage): boolean =>
  rounds.some(([, , aux0, aux1]) => aux0.some((byte) => byte !== 0) || aux1.some((byte) => byte !== 0));
