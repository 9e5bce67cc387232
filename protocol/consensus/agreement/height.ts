import { setBit } from './bitfield.ts';
import { type Bit, type Coin, not } from './coin.ts';
import { CompactEchoes } from './compact-echo.ts';
import { digestOf, encodeHeader, type Header, inSlotOrder } from './header.ts';
import { auxMs } from './limits.ts';
import { type Digest, MAX_ROUNDS, type ProposeMessage, type SlotDigest } from './messages.ts';
import type { Quorum } from './quorum.ts';
import type { Application, HeightContext, Included } from './steps.ts';
import { Tally } from './tally.ts';
import { OwnVotes } from './votes.ts';

/** A header with its encoding, its hash and the state that it names. */
export interface BuiltHeader {
  readonly header: Header;
  readonly bytes: Uint8Array;
  readonly hash: Digest;
  readonly state: Uint8Array;
  /** Operations in the included proposals; empty if the header came from a peer. */
  readonly operations: readonly Uint8Array[];
}

/**
 * The active height at one member: its own votes, a tally of all votes, and the voting rules R3 to R9. Each proposal
 * has a reliable broadcast. Each slot has a binary agreement: that of Mostéfaoui, Moumen and Raynal, PODC 2014, in its
 * two-step form with a common coin.
 */
export class ActiveHeight {
  readonly votes: OwnVotes;
  readonly tally: Tally;
  readonly me: number;
  readonly quorum: Quorum;
  /** First PROPOSE by slot. */
  readonly proposals: (ProposeMessage | undefined)[];
  /** First COMMIT by slot, its signature verified. */
  readonly commits: ({ readonly hash: Digest; readonly signature: Uint8Array } | undefined)[];
  /** Slots whose proposal the application rejects. */
  readonly refused: boolean[];
  built: BuiltHeader | undefined;
  readonly compactEchoes: CompactEchoes;
  /** When `run` has something to do although no vote has changed. */
  waitUntil = Number.POSITIVE_INFINITY;
  /** When this PoP may begin to vote against slots without a READY. */
  graceAt = Number.POSITIVE_INFINITY;
  readonly #coin: Coin;
  /** By slot, since when only the value that the coin does not favor has a quorum in the current round. */
  readonly #waiting: (number | undefined)[];

  /** `stored`: this PoP's votes from before a restart. */
  constructor(height: number, me: number, quorum: Quorum, coin: Coin, stored: OwnVotes | undefined) {
    this.me = me;
    this.quorum = quorum;
    this.#coin = coin;
    this.votes = stored ?? new OwnVotes(height, quorum.size);
    this.tally = new Tally(quorum.size, quorum.maxFaulty);
    this.proposals = new Array(quorum.size).fill(undefined);
    this.commits = new Array(quorum.size).fill(undefined);
    this.refused = new Array<boolean>(quorum.size).fill(false);
    this.#waiting = new Array(quorum.size).fill(undefined);
    this.compactEchoes = new CompactEchoes(
      height,
      quorum.size,
      (slot) => this.votes.echo[slot] ?? this.proposals[slot]?.id,
    );
    if (stored) this.#countStored();
  }

  get height(): number {
    return this.votes.height;
  }

  /** Counts this PoP's votes from before a restart. */
  #countStored(): void {
    const { votes, tally, me } = this;
    for (const round of votes.round) tally.enter(round);
    tally.echoes(me, votes.echoes());
    for (const [slot, id] of votes.ready.entries()) if (id !== undefined) tally.ready(me, slot, id);
    tally.vote(me, { ...votes.vote(), seq: Math.max(1, votes.seq) });
    if (votes.commit) this.commits[me] = votes.commit;
  }

  echo(slot: number, id: Digest): void {
    if (this.votes.echo[slot] !== undefined) return;
    this.votes.echo[slot] = id;
    this.votes.unsaved = true;
    this.tally.echo(this.me, slot, id);
  }

  /** Runs the voting rules until they change no more votes. */
  run(now: number): void {
    this.waitUntil = Number.POSITIVE_INFINITY;
    for (let again = true; again;) {
      again = false;
      for (let slot = 0; slot < this.quorum.size; slot += 1) {
        if (!this.#apply(slot, now)) continue;
        this.tally.touch(slot);
        again = true;
      }
    }
  }

  /** Runs the rules for one slot. Like them, returns whether this PoP's votes have changed. */
  #apply(slot: number, now: number): boolean {
    let grown = false;
    const changed = this.tally.takeChanged(slot);
    if (changed) {
      grown = this.#ready(slot);
      grown = this.#follow(slot) || grown;
      grown = this.#repeat(slot) || grown;
    }
    grown = this.#oppose(slot, now) || grown;
    if (changed || this.#waiting[slot] !== undefined) grown = this.#advance(slot, now) || grown;
    return grown;
  }

  /** The proposal of a slot that was decided 1; undefined while it could still be another. */
  chosen(slot: number): Digest | undefined {
    for (const [id, { readies }] of this.tally.candidates(slot))
      if (readies > this.quorum.maxFaulty) return id;
    return undefined;
  }

  /** Whether every slot is decided. */
  complete(): boolean {
    for (let slot = 0; slot < this.quorum.size; slot += 1) {
      if (this.votes.decision(slot) === undefined) return false;
    }
    return true;
  }

  /** Slots of the members that committed to each header, by its hash. */
  committed(): Map<Digest, number[]> {
    const slots = new Map<Digest, number[]>();
    for (const [slot, commit] of this.commits.entries()) {
      if (!commit) continue;
      slots.getOrInsertComputed(commit.hash, () => []).push(slot);
    }
    return slots;
  }

  /** Signatures of the members that committed to a header. */
  certificate(hash: Digest): [slot: number, signature: Uint8Array][] {
    return this.commits.flatMap((commit, slot) =>
      commit?.hash === hash ? [[slot, commit.signature] as [number, Uint8Array]] : [],
    );
  }

  /** R3: READY for a proposal with a quorum of ECHOs, or with the READY of at least one correct member. */
  #ready(slot: number): boolean {
    const { votes, tally, quorum } = this;
    if (votes.ready[slot] !== undefined) return false;
    for (const [id, { echoes, readies }] of tally.candidates(slot)) {
      if (echoes < quorum.quorum && readies <= quorum.maxFaulty) continue;
      votes.ready[slot] = id;
      votes.changed();
      tally.ready(this.me, slot, id);
      return true;
    }
    return false;
  }

  /** R9: decides as at least one correct member has. */
  #follow(slot: number): boolean {
    if (this.votes.decision(slot) !== undefined) return false;
    for (const value of [0, 1] as const) {
      if (this.tally.decisions(value, slot) > this.quorum.maxFaulty) return this.#decide(slot, value);
    }
    return false;
  }

  /** R5: repeats a BVAL that at least one correct member has sent. */
  #repeat(slot: number): boolean {
    let grown = false;
    const { tally, quorum, me } = this;
    for (let round = 0; round < tally.rounds; round += 1) {
      for (const value of [0, 1] as const) {
        if (round === 0 && value === 1) continue;
        if (tally.bvals(round, value, slot) <= quorum.maxFaulty) continue;
        if (!tally.counted(me, round, value, slot)) grown = this.#bval(round, value, slot) || grown;
      }
    }
    return grown;
  }

  /** R4: votes against a slot without a READY, once a quorum of slots is included and the grace period is over. */
  #oppose(slot: number, now: number): boolean {
    const { votes } = this;
    if (votes.ready[slot] !== undefined || votes.hasBval(0, 0, slot)) return false;
    if (votes.included < this.quorum.quorum) return false;
    if (now < this.graceAt) {
      this.waitUntil = Math.min(this.waitUntil, this.graceAt);
      return false;
    }
    return this.#bval(0, 0, slot);
  }

  /** R6 to R8: sends AUX for a value with a quorum of BVALs, then decides or enters the next round. */
  #advance(slot: number, now: number): boolean {
    const { votes, tally, quorum } = this;
    if (votes.decision(slot) !== undefined) return false;
    const round = votes.roundOf(slot);
    if (round >= MAX_ROUNDS - 1) return false;
    const coin = this.#coin.toss(round, slot);
    const likely = this.#inBin(round, coin, slot);
    const unlikely = this.#inBin(round, not(coin), slot);
    let grown = false;
    if (!votes.hasAux(round, slot)) {
      if (likely) this.#aux(round, coin, slot);
      else if (unlikely) {
        const since = this.#waiting[slot] ?? now;
        this.#waiting[slot] = since;
        if (now < since + auxMs(round)) {
          this.waitUntil = Math.min(this.waitUntil, since + auxMs(round));
          return false;
        }
        this.#aux(round, not(coin), slot);
      } else return false;
      grown = true;
    }
    const forCoin = likely ? tally.auxes(round, coin, slot) : 0;
    const against = unlikely ? tally.auxes(round, not(coin), slot) : 0;
    let estimate: Bit;
    if (forCoin >= quorum.quorum) return this.#decide(slot, coin);
    if (against >= quorum.quorum) estimate = not(coin);
    else if (likely && unlikely && forCoin + against >= quorum.quorum) estimate = coin;
    else return grown;
    votes.round[slot] = round + 1;
    votes.changed();
    this.#waiting[slot] = undefined;
    tally.enter(round + 1);
    this.#bval(round + 1, estimate, slot);
    return true;
  }

  /** Whether a value has a quorum of BVALs: `bin_values` in the paper. In round 0, READY is the BVAL for 1. */
  #inBin(round: number, value: Bit, slot: number): boolean {
    const { tally, quorum } = this;
    if (round !== 0 || value !== 1) return tally.bvals(round, value, slot) >= quorum.quorum;
    for (const { readies } of tally.candidates(slot).values()) if (readies >= quorum.quorum) return true;
    return false;
  }

  #bval(round: number, value: Bit, slot: number): boolean {
    if (!this.votes.addBval(round, value, slot)) return false;
    this.votes.changed();
    this.tally.bval(this.me, round, value, slot);
    return true;
  }

  #aux(round: number, value: Bit, slot: number): void {
    this.votes.addAux(round, value, slot);
    this.votes.changed();
    this.tally.aux(this.me, round, value, slot);
  }

  #decide(slot: number, value: Bit): true {
    setBit(this.votes.decided[value], slot);
    this.votes.changed();
    this.tally.decide(this.me, value, slot);
    return true;
  }
}

/** R10: computes the header from the decided slots. Returns undefined while an id or a body is missing. */
export function buildHeader(
  active: ActiveHeight,
  context: HeightContext,
  bodies: { get(id: Digest): Uint8Array | undefined },
  application: Application,
): BuiltHeader | undefined {
  const chosen: SlotDigest[] = [];
  const included: Included[] = [];
  for (const [slot, proposer] of context.roster.entries()) {
    if (active.votes.decision(slot) !== 1) continue;
    const id = active.chosen(slot);
    const body = id === undefined ? undefined : bodies.get(id);
    if (id === undefined || body === undefined) return undefined;
    chosen.push([slot, id]);
    included.push({ slot, proposer, body });
  }
  const { state, roster, operations = [] } = application.apply(context, included);
  const header: Header = {
    height: context.height,
    previous: context.chain,
    included: chosen,
    stateHash: digestOf(state),
    roster: roster && inSlotOrder(roster),
  };
  const bytes = encodeHeader(header);
  return { header, bytes, hash: digestOf(bytes), state, operations };
}
