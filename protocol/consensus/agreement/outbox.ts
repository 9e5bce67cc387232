import type { Random } from '../../core/ports/random.ts';
import { type Bodies, isInline } from './bodies.ts';
import { blocksOf, COMPACT_ABOVE } from './compact-echo.ts';
import type { ActiveHeight } from './height.ts';
import type { Journal } from './journal.ts';
import { batchMs, RESEND_JITTER, RESEND_MAX_MS, RESEND_MS } from './limits.ts';
import { type ConsensusGossip, encodeConsensus, type SlotDigest } from './messages.ts';
import type { ConsensusEffect, ConsensusWrite } from './steps.ts';

const NEVER = Number.POSITIVE_INFINITY;

/**
 * Sends this PoP's messages of the active height over gossip. New votes are collected for a moment, written to disk and
 * then sent. Everything is resent at intervals, because gossip does not reach PoPs that were offline.
 */
export class Outbox {
  readonly #journal: Journal;
  readonly #bodies: Bodies;
  readonly #random: Random;
  #propose = false;
  #echoes: SlotDigest[] = [];
  #flushAt = NEVER;
  #resendAt = NEVER;
  #resendMs = RESEND_MS;

  constructor(journal: Journal, bodies: Bodies, random: Random) {
    this.#journal = journal;
    this.#bodies = bodies;
    this.#random = random;
  }

  get nextAt(): number {
    return Math.min(this.#flushAt, this.#resendAt);
  }

  /** Starts a new height. */
  begin(): void {
    this.#propose = false;
    this.#echoes = [];
    this.#flushAt = NEVER;
    this.#resendAt = NEVER;
    this.#resendMs = RESEND_MS;
  }

  /** Sends the PROPOSE with the next messages. */
  proposed(): void {
    this.#propose = true;
  }

  echoed(echo: SlotDigest): void {
    this.#echoes.push(echo);
  }

  /** Resends everything at `now`. */
  resend(now: number): void {
    this.#resendAt = now;
  }

  /** Sends the messages that are due. */
  flush(active: ActiveHeight, now: number): void {
    const { votes } = active;
    const pending = votes.unsaved || votes.unsent || this.#propose || this.#echoes.length > 0;
    if (pending && this.#flushAt === NEVER) this.#flushAt = now + batchMs(votes.size);
    const resend = now >= this.#resendAt;
    if (now >= this.#flushAt || (resend && pending)) {
      this.#sendNew(active);
      this.#resendMs = RESEND_MS;
      if (!resend) this.#scheduleResend(now);
    }
    if (!resend) return;
    const echoes = votes.echoes();
    const messages = this.#proposal(active);
    if (echoes.length > 0) messages.push({ kind: 'echo', height: votes.height, echoes });
    if (votes.seq > 0) messages.push(votes.vote());
    this.#journal.write([], publishes(messages));
    this.#resendMs = Math.min(2 * this.#resendMs, RESEND_MAX_MS);
    this.#scheduleResend(now);
  }

  /** Sends the last votes of a height. Peers may still need them to decide, above all the COMMIT. */
  end(active: ActiveHeight): void {
    if (active.votes.unsent) this.#sendNew(active);
  }

  /** Writes this PoP's votes to disk. The journal delays everything that is sent later until they are there. */
  persist({ votes }: ActiveHeight): void {
    if (!votes.unsaved) return;
    if (votes.unsent) votes.seq += 1;
    votes.unsaved = false;
    const bodies = votes.echo.flatMap((id) => (id === undefined ? [] : this.#bodies.store(id)));
    const own: ConsensusWrite = { table: 'own', key: 'own', value: votes.encode() };
    this.#journal.write([...bodies, own], []);
  }

  #sendNew(active: ActiveHeight): void {
    this.persist(active);
    const { votes } = active;
    const messages: ConsensusGossip[] = this.#propose ? this.#proposal(active) : [];
    if (this.#echoes.length > 0) messages.push(this.#echo(votes.height, votes.size));
    if (votes.unsent) messages.push(votes.vote());
    votes.unsent = false;
    this.#propose = false;
    this.#echoes = [];
    this.#flushAt = NEVER;
    this.#journal.write([], publishes(messages));
  }

  /** New ECHOs, compact in a large roster. Resends are never compact, so that every peer can read them. */
  #echo(height: number, size: number): ConsensusGossip {
    const echoes = this.#echoes;
    if (size <= COMPACT_ABOVE) return { kind: 'echo', height, echoes };
    return { kind: 'compact-echo', height, blocks: blocksOf(height, echoes) };
  }

  /** This PoP's PROPOSE. A small body is included until a quorum has it. */
  #proposal(active: ActiveHeight): ConsensusGossip[] {
    const { votes, tally, me, quorum } = active;
    const { proposal, height } = votes;
    if (!proposal) return [];
    const ready = tally.candidates(me).get(proposal.id)?.readies ?? 0;
    const inline = isInline(proposal.length) && ready < quorum.quorum;
    const body = inline ? this.#bodies.get(proposal.id) : undefined;
    return [{ kind: 'propose', height, ...proposal, body }];
  }

  #scheduleResend(now: number): void {
    const jitter = 1 + RESEND_JITTER * (2 * this.#random.float() - 1);
    this.#resendAt = now + this.#resendMs * jitter;
  }
}

const publishes = (messages: readonly ConsensusGossip[]): ConsensusEffect[] =>
  messages.map((message) => ({ type: 'publish', bytes: encodeConsensus(message) }));
