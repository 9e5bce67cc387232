import { countBits } from '../../core/math/integers.ts';
import { forEachSlot, hasBit } from './bitfield.ts';
import { type Bit, not } from './coin.ts';
import { type Digest, MAX_ROUNDS, type SlotDigest, type VoteMessage } from './messages.ts';
import { SenderSets } from './sender-sets.ts';

/** Number of rounds above the base whose explicit votes are counted. */
const WINDOW = 2;

/** Votes for one id in one slot. */
export interface Candidate {
  /** Position among the ids received for the slot, from 1. */
  readonly number: number;
  echoes: number;
  readies: number;
}

/** The ids that were received for one slot. */
class SlotCandidates {
  readonly byId = new Map<Digest, Candidate>();
  readonly #list: Candidate[] = [];

  /** Adds the id if it is new. */
  get(id: Digest): Candidate {
    let candidate = this.byId.get(id);
    if (!candidate) {
      candidate = { number: this.#list.length + 1, echoes: 0, readies: 0 };
      this.byId.set(id, candidate);
      this.#list.push(candidate);
    }
    return candidate;
  }

  numbered(number: number): Candidate | undefined {
    return this.#list[number - 1];
  }
}

/** Explicit votes of one round, by value. */
interface RoundTally {
  readonly bval: readonly [SenderSets, SenderSets];
  readonly aux: readonly [SenderSets, SenderSets];
}

/**
 * Counts the votes of all members at the active height, this PoP's included. For each sender and slot, the first ECHO,
 * READY, AUX and DEC count, and all BVALs. DEC(v) implies BVAL(v) and AUX(v) in every round in which its sender has no
 * explicit AUX for the slot. The implied votes are computed while counting, so the order of arrival does not matter.
 * Nothing is stored: after a restart, peers resend their votes.
 */
export class Tally {
  readonly #size: number;
  readonly #maxFaulty: number;
  readonly #candidates: readonly SlotCandidates[];
  /** By sender and slot the number of the candidate, 0 for none. References would take most of a large PoP's memory. */
  readonly #echo: Uint16Array;
  readonly #ready: Uint16Array;
  readonly #rounds: RoundTally[] = [];
  readonly #decided: readonly [SenderSets, SenderSets];
  /** The newest votes by sender. */
  readonly #last: (VoteMessage | undefined)[];
  /** The highest round that each sender is known to have reached. */
  readonly #reached: number[];
  /** 1 for slots whose counts have changed since `takeChanged`. */
  readonly #changed: Uint8Array;
  #base = 0;

  constructor(size: number, maxFaulty: number) {
    this.#size = size;
    this.#maxFaulty = maxFaulty;
    this.#candidates = Array.from({ length: size }, () => new SlotCandidates());
    this.#echo = new Uint16Array(size * size);
    this.#ready = new Uint16Array(size * size);
    this.#decided = [new SenderSets(size), new SenderSets(size)];
    this.#last = new Array<VoteMessage | undefined>(size).fill(undefined);
    this.#reached = new Array<number>(size).fill(0);
    this.#changed = new Uint8Array(size).fill(1);
    this.#addRounds();
  }

  /** Marks a slot as changed. */
  touch(slot: number): void {
    this.#changed[slot] = 1;
  }

  /** Whether a slot's counts have changed since the last call. */
  takeChanged(slot: number): boolean {
    const changed = this.#changed[slot] === 1;
    this.#changed[slot] = 0;
    return changed;
  }

  /** Number of rounds whose explicit votes are counted. */
  get rounds(): number {
    return this.#rounds.length;
  }

  /** The highest `seq` received from a sender, 0 if none. */
  seq(sender: number): number {
    return this.#last[sender]?.seq ?? 0;
  }

  candidates(slot: number): ReadonlyMap<Digest, Candidate> {
    return this.#slot(slot).byId;
  }

  /** Senders whose ECHO shows that they have the body `id`. */
  echoers(slot: number, id: Digest): number[] {
    const number = this.candidates(slot).get(id)?.number;
    const senders: number[] = [];
    for (let sender = 0; sender < this.#size; sender += 1) {
      if (number !== undefined && this.#echo[sender * this.#size + slot] === number) senders.push(sender);
    }
    return senders;
  }

  // Methods that record a vote return whether it changed a count.

  echo(sender: number, slot: number, id: Digest): boolean {
    const at = sender * this.#size + slot;
    if (this.#echo[at] !== 0) return false;
    const candidate = this.#slot(slot).get(id);
    this.#echo[at] = candidate.number;
    candidate.echoes += 1;
    this.touch(slot);
    const last = this.#last[sender];
    if (last && hasBit(last.ready, slot)) this.#countReady(sender, slot, candidate);
    return true;
  }

  ready(sender: number, slot: number, id: Digest): boolean {
    if (this.#ready[sender * this.#size + slot] !== 0) return false;
    return this.#countReady(sender, slot, this.#slot(slot).get(id));
  }

  #countReady(sender: number, slot: number, candidate: Candidate): boolean {
    const at = sender * this.#size + slot;
    if (this.#ready[at] !== 0) return false;
    this.#ready[at] = candidate.number;
    candidate.readies += 1;
    this.touch(slot);
    return true;
  }

  bval(sender: number, round: number, value: Bit, slot: number): boolean {
    const tally = this.#rounds[round];
    return tally !== undefined && this.#add(tally.bval[value], slot, sender);
  }

  aux(sender: number, round: number, value: Bit, slot: number): boolean {
    const tally = this.#rounds[round];
    if (!tally || tally.aux[0].has(slot, sender) || tally.aux[1].has(slot, sender)) return false;
    return this.#add(tally.aux[value], slot, sender);
  }

  decide(sender: number, value: Bit, slot: number): boolean {
    if (this.#decided[not(value)].has(slot, sender)) return false;
    return this.#add(this.#decided[value], slot, sender);
  }

  echoes(sender: number, echoes: readonly SlotDigest[]): boolean {
    let changed = false;
    for (const [slot, id] of echoes) if (slot < this.#size) changed = this.echo(sender, slot, id) || changed;
    return changed;
  }

  /** Counts a sender's newest votes. They include those of all its older messages. */
  vote(sender: number, vote: VoteMessage): boolean {
    const last = this.#last[sender];
    if (last && vote.seq <= last.seq) return false;
    this.#last[sender] = vote;
    let changed = false;
    for (const [round, votes] of vote.rounds.entries()) {
      // Only an AUX shows that the sender was in that round: BVALs are also repeated for rounds far ahead.
      if (votes[2].some((byte) => byte !== 0) || votes[3].some((byte) => byte !== 0))
        changed = this.#reach(sender, round + 1) || changed;
    }
    return this.#merge(sender, vote, last) || changed;
  }

  /**
   * Records that a sender has reached a round. The base is the highest round that a correct member must have reached.
   */
  #reach(sender: number, round: number): boolean {
    const reached = this.#reached[sender];
    if (reached === undefined || round <= reached) return false;
    this.#reached[sender] = round;
    if (round <= this.#base) return false;
    const [base] = this.#reached.toSorted((a, b) => b - a).slice(this.#maxFaulty);
    return base !== undefined && this.#raise(base);
  }

  /** Records that this PoP has reached a round. */
  enter(round: number): void {
    this.#raise(round);
  }

  bvals(round: number, value: Bit, slot: number): number {
    const tally = this.#rounds[round];
    return tally ? this.#count(tally, tally.bval[value], value, slot, !(round === 0 && value === 1)) : 0;
  }

  auxes(round: number, value: Bit, slot: number): number {
    const tally = this.#rounds[round];
    return tally ? this.#count(tally, tally.aux[value], value, slot, true) : 0;
  }

  decisions(value: Bit, slot: number): number {
    const decided = this.#decided[value];
    let count = 0;
    for (let index = 0; index < decided.words; index += 1) count += countBits(decided.word(slot, index));
    return count;
  }

  /** Whether the sender's BVAL counts, explicit or implied. */
  counted(sender: number, round: number, value: Bit, slot: number): boolean {
    const tally = this.#rounds[round];
    if (!tally) return false;
    if (tally.bval[value].has(slot, sender)) return true;
    if (!this.#decided[value].has(slot, sender)) return false;
    return !tally.aux[0].has(slot, sender) && !tally.aux[1].has(slot, sender);
  }

  #count(tally: RoundTally, explicit: SenderSets, value: Bit, slot: number, implied: boolean): number {
    const decided = this.#decided[value];
    const [zero, one] = tally.aux;
    let count = 0;
    for (let index = 0; index < explicit.words; index += 1) {
      let senders = explicit.word(slot, index);
      if (implied) senders |= decided.word(slot, index) & ~(zero.word(slot, index) | one.word(slot, index));
      count += countBits(senders);
    }
    return count;
  }

  /** Counts the votes that `last`, which is counted already, does not have. */
  #merge(sender: number, vote: VoteMessage, last?: VoteMessage): boolean {
    const size = this.#size;
    let changed = false;
    const ready = (slot: number) => {
      const candidate = this.#slot(slot).numbered(this.#echoed(sender, slot));
      if (candidate) changed = this.#countReady(sender, slot, candidate) || changed;
    };
    forEachSlot(vote.ready, size, ready, last?.ready);
    for (const [slot, id] of vote.alternative) {
      if (slot < size) changed = this.ready(sender, slot, id) || changed;
    }
    for (const [round, votes] of vote.rounds.slice(0, this.#rounds.length).entries()) {
      const merged = last?.rounds[round];
      for (const value of [0, 1] as const) {
        const bval = (slot: number) => {
          changed = this.bval(sender, round, value, slot) || changed;
        };
        const aux = (slot: number) => {
          changed = this.aux(sender, round, value, slot) || changed;
        };
        // In the first round, READY is the vote for 1, because a bit would not name an id.
        if (round !== 0 || value !== 1) forEachSlot(votes[value], size, bval, merged?.[value]);
        const at = value === 0 ? 2 : 3;
        forEachSlot(votes[at], size, aux, merged?.[at]);
      }
    }
    for (const value of [0, 1] as const) {
      const decide = (slot: number) => {
        changed = this.decide(sender, value, slot) || changed;
      };
      forEachSlot(vote.decided[value], size, decide, last?.decided[value]);
    }
    return changed;
  }

  #raise(base: number): boolean {
    if (base <= this.#base) return false;
    this.#base = base;
    const before = this.#rounds.length;
    this.#addRounds();
    if (this.#rounds.length === before) return false;
    for (const [sender, vote] of this.#last.entries()) if (vote) this.#merge(sender, vote);
    return true;
  }

  #addRounds(): void {
    const rounds = Math.min(this.#base + WINDOW + 1, MAX_ROUNDS);
    // DECs also imply votes in the new rounds.
    if (this.#rounds.length < rounds) this.#changed.fill(1);
    while (this.#rounds.length < rounds) {
      this.#rounds.push({
        bval: [new SenderSets(this.#size), new SenderSets(this.#size)],
        aux: [new SenderSets(this.#size), new SenderSets(this.#size)],
      });
    }
  }

  #slot(slot: number): SlotCandidates {
    return this.#candidates[slot]!;
  }

  /** Number of the candidate that a sender has echoed, 0 for none. */
  #echoed(sender: number, slot: number): number {
    return this.#echo[sender * this.#size + slot]!;
  }

  #add(senders: SenderSets, slot: number, sender: number): boolean {
    const added = senders.add(slot, sender);
    if (added) this.touch(slot);
    return added;
  }
}
