import * as v from 'valibot';
import { PresageError } from '../../core/errors.ts';
import { decode, encode } from '../../core/wire/codec.ts';
import { bytes, rows, sha256, uint } from '../../core/wire/schemas.ts';
import { type Bitfield, fits, forEachSlot, fullBits, hasBit, newBits, setBit, wireBits } from './bitfield.ts';
import type { Bit } from './coin.ts';
import {
  type Digest,
  MAX_ROSTER,
  MAX_ROUNDS,
  type ProposeMessage,
  type RoundVotes,
  type SlotDigest,
  type VoteMessage,
} from './messages.ts';

export interface Commit {
  readonly hash: Digest;
  readonly signature: Uint8Array;
}
/** A PROPOSE without its body. */
export type Proposal = Pick<ProposeMessage, 'id' | 'length' | 'signature'>;

const bits = bytes(MAX_ROSTER / 8);
const pairs = rows(v.strictTuple([uint(MAX_ROSTER - 1), sha256]), MAX_ROSTER);
const signature = bytes(64, 64);
const schema = v.strictTuple([
  v.literal(1),
  uint(),
  uint(MAX_ROSTER),
  uint(),
  v.nullable(v.strictTuple([sha256, uint(), signature])),
  pairs,
  pairs,
  rows(v.strictTuple([bits, bits, bits, bits]), MAX_ROUNDS),
  rows(uint(MAX_ROUNDS), MAX_ROSTER),
  bits,
  bits,
  v.nullable(v.strictTuple([sha256, signature])),
  v.boolean(),
]);

/**
 * The votes of this PoP at one height. Votes are only added, and are on disk before they are sent. A PoP that restarts
 * continues with them, so that it never contradicts itself.
 */
export class OwnVotes {
  readonly height: number;
  readonly size: number;
  proposal: Proposal | undefined;
  readonly echo: (Digest | undefined)[];
  readonly ready: (Digest | undefined)[];
  /** The current round of each slot's binary agreement. */
  readonly round: number[];
  readonly decided: readonly [Bitfield, Bitfield];
  readonly #rounds: RoundVotes[] = [];
  commit: Commit | undefined;
  /** The cluster decided another header than this PoP signed, so it must never sign again. */
  diverged = false;
  /** Number of the newest VOTE that was sent. */
  seq = 0;
  /** Whether there are changes since the last write to disk. */
  unsaved = false;
  /** Whether there are changes since the last VOTE. */
  unsent = false;

  constructor(height: number, size: number) {
    this.height = height;
    this.size = size;
    this.echo = new Array<Digest | undefined>(size).fill(undefined);
    this.ready = new Array<Digest | undefined>(size).fill(undefined);
    this.round = new Array<number>(size).fill(0);
    this.decided = [newBits(size), newBits(size)];
  }

  /** Call after each change that a VOTE contains. */
  changed(): void {
    this.unsaved = true;
    this.unsent = true;
  }

  roundOf(slot: number): number {
    return this.round[slot]!;
  }

  decision(slot: number): Bit | undefined {
    return hasBit(this.decided[1], slot) ? 1 : hasBit(this.decided[0], slot) ? 0 : undefined;
  }

  /** Number of slots that were decided 1. */
  get included(): number {
    let count = 0;
    forEachSlot(this.decided[1], this.size, () => {
      count += 1;
    });
    return count;
  }

  /** Returns false if the vote was there already. */
  addBval(round: number, value: Bit, slot: number): boolean {
    return setBit(this.#votesOf(round)[value], slot);
  }

  addAux(round: number, value: Bit, slot: number): void {
    setBit(this.#votesOf(round)[value === 0 ? 2 : 3], slot);
  }

  hasAux(round: number, slot: number): boolean {
    const votes = this.#rounds[round];
    return votes !== undefined && (hasBit(votes[2], slot) || hasBit(votes[3], slot));
  }

  hasBval(round: number, value: Bit, slot: number): boolean {
    const votes = this.#rounds[round];
    return votes !== undefined && hasBit(votes[value], slot);
  }

  /** The VOTE with all votes but the ECHOs. */
  vote(): VoteMessage {
    const ready = newBits(this.size);
    const alternative: SlotDigest[] = [];
    for (const [slot, id] of this.ready.entries()) {
      if (id === undefined) continue;
      if (id === this.echo[slot]) setBit(ready, slot);
      else alternative.push([slot, id]);
    }
    return {
      kind: 'vote',
      height: this.height,
      seq: this.seq,
      ready: wireBits(ready),
      alternative,
      rounds: this.#rounds.map(([b0, b1, a0, a1]) => [
        wireBits(b0),
        wireBits(b1),
        wireBits(a0),
        wireBits(a1),
      ]),
      decided: [wireBits(this.decided[0]), wireBits(this.decided[1])],
      commit: this.commit,
    };
  }

  echoes(): SlotDigest[] {
    return listed(this.echo);
  }

  encode(): Uint8Array {
    const raw = (id: Digest) => Buffer.from(id, 'hex');
    const { proposal: p, commit: c } = this;
    return encode([
      1,
      this.height,
      this.size,
      this.seq,
      p ? [raw(p.id), p.length, p.signature] : null,
      this.echoes().map(([slot, id]) => [slot, raw(id)]),
      listed(this.ready).map(([slot, id]) => [slot, raw(id)]),
      this.#rounds,
      this.round,
      this.decided[0],
      this.decided[1],
      c ? [raw(c.hash), c.signature] : null,
      this.diverged,
    ]);
  }

  /** Throws `STORE_CORRUPT`. */
  static decode(data: Uint8Array): OwnVotes {
    try {
      const row = decode(data, { name: 'own votes', maxBytes: 1 << 20, depth: 3, elements: 32_768, schema });
      const [, height, size, seq, proposal, echoes, readies, rounds, round, zero, one, commit, diverged] =
        row;
      const ballot = new OwnVotes(height, size);
      if (round.length !== size || ![zero, one, ...rounds.flat()].every((set) => fits(set, size))) {
        throw new PresageError('STORE_CORRUPT', 'own votes: wrong number of slots');
      }
      ballot.seq = seq;
      if (proposal) ballot.proposal = { id: proposal[0], length: proposal[1], signature: proposal[2] };
      for (const [slot, id] of echoes) ballot.echo[slot] = id;
      for (const [slot, id] of readies) ballot.ready[slot] = id;
      for (const votes of rounds) ballot.#rounds.push(votes.map((set) => fullBits(set, size)) as never);
      for (const [slot, at] of round.entries()) ballot.round[slot] = at;
      ballot.decided[0].set(zero);
      ballot.decided[1].set(one);
      if (commit) ballot.commit = { hash: commit[0], signature: commit[1] };
      ballot.diverged = diverged;
      return ballot;
    } catch (error) {
      throw new PresageError('STORE_CORRUPT', 'own votes: damaged record', {}, error);
    }
  }

  #votesOf(round: number): RoundVotes {
    for (;;) {
      const votes = this.#rounds[round];
      if (votes) return votes;
      this.#rounds.push([newBits(this.size), newBits(this.size), newBits(this.size), newBits(this.size)]);
    }
  }
}

const listed = (ids: readonly (Digest | undefined)[]): SlotDigest[] =>
  ids.flatMap((id, slot) => (id === undefined ? [] : [[slot, id] as const]));
