import { type ErrorCode, PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import type { GossipVerdict } from '../../core/ports/gossip.ts';
import { Bodies, bodyLimit } from './bodies.ts';
import { CatchUp, JoinRequests } from './catch-up.ts';
import { DecidedChain, type Verified } from './chain.ts';
import { Coin } from './coin.ts';
import { commitStatement, digestBytes, digestOf, proposeStatement } from './header.ts';
import { ActiveHeight, type BuiltHeader, buildHeader } from './height.ts';
import { Inbox } from './inbox.ts';
import { Journal } from './journal.ts';
import {
  DEGRADED_EPOCHS,
  EPOCH_MAX_MS,
  EPOCH_MIN_MS,
  FALLBACK_EPOCHS,
  graceMs,
  PROPOSE_MIN_EPOCHS,
  pauseMs,
} from './limits.ts';
import { type Certified, type ConsensusDirect, type ConsensusGossip, encodeConsensus } from './messages.ts';
import { PendingOperations } from './operations.ts';
import { Outbox } from './outbox.ts';
import { quorumOf } from './quorum.ts';
import type { ConsensusEffect, ConsensusOptions, ConsensusWrite, HeightContext } from './steps.ts';
import { OwnVotes } from './votes.ts';

const NEVER = Number.POSITIVE_INFINITY;

/**
 * Takes this PoP from height to height: when it proposes, which proposals it echoes and when a height ends (rules R1,
 * R2 and R10 to R12). `ActiveHeight` has the voting rules in between.
 */
export class HeightSequence {
  readonly chain: DecidedChain;
  readonly bodies: Bodies;
  readonly journal: Journal;
  readonly catchUp: CatchUp;
  readonly joinRequests: JoinRequests;
  readonly operations: PendingOperations;
  readonly #options: ConsensusOptions;
  readonly #emit: (effect: ConsensusEffect) => void;
  readonly #epochMs: number;
  readonly #inbox: Inbox;
  readonly #outbox: Outbox;
  #context: HeightContext;
  #slots: ReadonlyMap<PopId, number> = new Map();
  /** Undefined while this PoP has no vote: outside the roster, abstaining or diverged. */
  #active: ActiveHeight | undefined;
  /** Votes that were on disk at the start, until their height is active. */
  #storedVotes: OwnVotes | undefined;
  /** Up to this height, this PoP may have sent votes that its disk has lost. Voting again could contradict them. */
  #abstainThrough = 0;
  #diverged = false;
  #degraded = false;
  #degradedAt = NEVER;
  #proposeAt = 0;
  #proposedAt = Number.NEGATIVE_INFINITY;
  /** The next proposal was ready while the height before was still active. */
  #isInputWaiting = false;
  /** The last height of `hurry`. */
  #hurryThrough = 0;
  /** Messages of the next height. */
  #early: { readonly from: PopId; readonly message: ConsensusGossip }[] = [];
  /** By peer, the highest `seq` of this PoP's votes that it holds for the active height. */
  readonly #heldSeqs = new Map<PopId, number>();
  /** Something has changed since the voting rules last ran. */
  #needsRun = true;
  /** End of the pause between two runs of the voting rules, if one is waiting. */
  #resumeAt = NEVER;
  #ranAt = Number.NEGATIVE_INFINITY;

  constructor(options: ConsensusOptions, emit: (effect: ConsensusEffect) => void) {
    this.#options = options;
    this.#emit = emit;
    this.#epochMs = Math.min(EPOCH_MAX_MS, Math.max(EPOCH_MIN_MS, options.epochMs));
    this.chain = new DecidedChain(options);
    this.bodies = new Bodies(options.random);
    this.journal = new Journal(emit);
    this.#inbox = new Inbox(options, this.bodies);
    this.#outbox = new Outbox(this.journal, this.bodies, options.random);
    this.catchUp = new CatchUp(options.random);
    this.joinRequests = new JoinRequests(options.random);
    this.operations = new PendingOperations(options.random);
    this.#context = this.chain.nextContext();
  }

  /** The height that is being decided. */
  get height(): number {
    return this.#context.height;
  }

  get degraded(): boolean {
    return this.#degraded;
  }

  get diverged(): boolean {
    return this.#diverged;
  }

  /** Whether this PoP votes at the active height. */
  get voting(): boolean {
    return this.#active !== undefined;
  }

  /** The highest round of a binary agreement, from 0. */
  get round(): number {
    return Math.max(0, ...(this.#active?.votes.round ?? []));
  }

  /** When `run` has something to do although no message arrives. */
  get nextAt(): number {
    const at = Math.min(this.#degradedAt, this.journal.retryAt);
    const active = this.#active;
    if (!active) return at;
    const proposeAt = active.votes.proposal ? NEVER : this.#proposeAt;
    const rulesAt = Math.min(active.waitUntil, this.bodies.nextAt, proposeAt);
    return Math.min(at, this.#outbox.nextAt, this.#resumeAt === NEVER ? rulesAt : this.#resumeAt);
  }

  isMember(pop: PopId): boolean {
    return this.#slots.has(pop);
  }

  /** Restores what the disk holds and begins with the height after it. */
  start(now: number): void {
    const { records } = this.#options;
    let damaged = this.chain.restore(records) + this.bodies.restore(records);
    const own = records.own.get('own');
    if (own) {
      try {
        this.#storedVotes = OwnVotes.decode(own);
        this.#diverged = this.#storedVotes.diverged;
        // If headers are lost, so are the votes of the heights between the last header and these votes.
        this.#abstainThrough = this.#storedVotes.height - 1;
      } catch {
        damaged += 1;
        this.#abstainThrough = this.chain.height + 1;
      }
    }
    if (damaged > 0) this.fault('STORE_CORRUPT', undefined);
    const decided = this.chain.restored(this.bodies);
    if (decided) this.#emit({ type: 'decided', decided });
    if (this.#diverged) this.#emit({ type: 'diverged', height: this.#storedVotes?.height ?? 0 });
    this.#proposeAt = now + FALLBACK_EPOCHS * this.#epochMs;
    this.#degradedAt = now + DEGRADED_EPOCHS * this.#epochMs;
    this.#begin(now);
    this.#outbox.resend(now);
    this.joinRequests.at = this.#active ? NEVER : now;
  }

  /** Accepts a gossip message of the active height, and keeps one of the next height until that begins. */
  receive(from: PopId, message: ConsensusGossip, now: number): GossipVerdict {
    if (!this.#slots.has(from)) return { verdict: 'ignore', code: 'WIRE_ORIGIN' };
    if (message.height === this.height) return this.#count(from, message, now);
    this.catchUp.noteAhead(from, now);
    const hasRoom = this.#early.length < 12 * this.#slots.size + 50;
    if (message.height === this.height + 1 && hasRoom) this.#early.push({ from, message });
    return { verdict: 'accept' };
  }

  receiveBody(id: string, bytes: Uint8Array): void {
    const limit = bodyLimit(Math.max(1, this.#slots.size));
    if (this.bodies.receive(id, bytes, this.height, limit)) this.#needsRun = true;
  }

  /** Continues from a decision that a peer sent, or adds its signatures to those of the active height. */
  receiveDecision(verified: Verified, now: number): void {
    const { built, cert, final } = verified;
    const active = this.#active;
    this.#needsRun = true;
    if (built.header.height === this.height) {
      if (active?.votes.commit && active.votes.commit.hash !== built.hash) {
        this.#diverge(active);
        return;
      }
      if (!final) {
        if (!active) return;
        for (const [slot, signature] of cert) active.commits[slot] ??= { hash: built.hash, signature };
        active.built ??= built;
        if (!active.votes.commit) this.#commit(active, built);
        return;
      }
    }
    this.#finalize(verified, true, now);
  }

  /**
   * Detects an outdated disk, such as a restored backup: if more than `maxFaulty` peers hold newer votes of this PoP
   * than it has itself, it abstains at this height, because new votes could contradict the old ones.
   */
  checkHeldVotes(from: PopId, [height, seq]: readonly [number, number], now: number): void {
    const active = this.#active;
    if (!active || height !== active.height || !this.#slots.has(from)) return;
    this.#heldSeqs.set(from, seq);
    const newer = [...this.#heldSeqs.values()].filter((held) => held > active.votes.seq);
    if (newer.length <= active.quorum.maxFaulty) return;
    this.fault('STORE_CORRUPT', undefined);
    this.#abstainThrough = height;
    this.#begin(now);
  }

  /** The highest `seq` of a peer's votes that this PoP holds for a height; 0 if there is none. */
  heldSeq(from: PopId, height: number): number {
    const slot = this.#slots.get(from);
    return slot !== undefined && this.#active?.height === height ? this.#active.tally.seq(slot) : 0;
  }

  /** The active height as a decision, once one correct member at least has committed to it (R11). */
  almostDecided(height: number): { readonly state: Uint8Array; readonly tip: Certified } | undefined {
    const active = this.#active;
    if (active?.height !== height || !active.built) return undefined;
    const { hash, state, bytes } = active.built;
    const cert = active.certificate(hash);
    if (cert.length <= active.quorum.maxFaulty) return undefined;
    this.#outbox.persist(active);
    return { state, tip: [bytes, cert] };
  }

  /** The input of this PoP's next proposal is ready. */
  inputReady(now: number): void {
    if (!this.#active || now - this.#proposedAt < PROPOSE_MIN_EPOCHS * this.#epochMs) return;
    if (this.#active.votes.proposal) this.#isInputWaiting = true;
    else this.#proposeAt = Math.min(this.#proposeAt, now);
  }

  /** Proposes without waiting for the epoch, at this height and the next. One of them carries what is pending now. */
  hurry(now: number): void {
    this.#hurryThrough = this.height + 1;
    this.#proposeAt = Math.min(this.#proposeAt, now);
  }

  /** Reports that the cluster has decided nothing for too long. */
  checkDegraded(now: number): void {
    if (now < this.#degradedAt) return;
    this.#degradedAt = NEVER;
    this.#degraded = true;
    this.#emit({ type: 'degraded', degraded: true, height: this.height });
  }

  /** Runs the rules until they change nothing. A PoP that decides alone may pass several heights. */
  run(now: number): void {
    this.#runRules(now);
    if (this.#active) this.#outbox.flush(this.#active, now);
  }

  send(to: PopId, message: ConsensusDirect): void {
    this.journal.write([], [{ type: 'send', to, bytes: encodeConsensus(message) }]);
  }

  fault(code: ErrorCode, from: PopId | undefined): void {
    this.#emit({ type: 'fault', code, from });
  }

  /** The verdict on a message that failed with `error`. Throws errors that are not the sender's fault. */
  reject(error: unknown, from: PopId): GossipVerdict {
    if (!(error instanceof PresageError)) throw error;
    this.fault(error.code, from);
    return { verdict: 'reject', code: error.code };
  }

  /** Makes the height after the last decided one active. */
  #begin(now: number): void {
    this.#context = this.chain.nextContext();
    const { height, roster, chain } = this.#context;
    this.#slots = new Map(roster.map((pop, slot) => [pop, slot]));
    this.#heldSeqs.clear();
    this.#outbox.begin();
    this.#active = undefined;
    const me = this.#slots.get(this.#options.self);
    const early = this.#early;
    this.#early = [];
    if (me === undefined || this.#diverged || height <= this.#abstainThrough) {
      this.joinRequests.at = Math.min(this.joinRequests.at, now);
      return;
    }
    this.joinRequests.at = NEVER;
    const coin = new Coin(digestBytes(chain), height, this.chain.favored());
    const quorum = quorumOf(roster.length);
    const stored = this.#storedVotes;
    const isStored = stored?.height === height && stored.size === roster.length;
    this.#active = new ActiveHeight(height, me, quorum, coin, isStored ? stored : undefined);
    if (this.#isInputWaiting || height <= this.#hurryThrough)
      this.#proposeAt = Math.min(this.#proposeAt, now);
    if (this.#active.votes.proposal) this.#active.graceAt = now + graceMs(this.#epochMs);
    this.#storedVotes = undefined;
    for (const { from, message } of early) if (message.height === height) this.#count(from, message, now);
    this.#needsRun = true;
  }

  #count(from: PopId, message: ConsensusGossip, now: number): GossipVerdict {
    const slot = this.#slots.get(from);
    if (!this.#active || slot === undefined) return { verdict: 'accept' };
    try {
      const { isNew, equivocation } = this.#inbox.receive(this.#active, slot, from, message, now);
      if (equivocation) this.#emit({ type: 'equivocation', equivocation });
      this.#needsRun ||= isNew;
      return { verdict: 'accept' };
    } catch (error) {
      return this.reject(error, from);
    }
  }

  #runRules(now: number): void {
    const proposeAt = this.#active?.votes.proposal ? NEVER : this.#proposeAt;
    const due = Math.min(this.#active?.waitUntil ?? NEVER, proposeAt);
    if (!this.#needsRun && now < due && now < this.bodies.nextAt) return;
    const resumeAt = this.#ranAt + pauseMs(this.#slots.size);
    this.#resumeAt = now < resumeAt ? resumeAt : NEVER;
    if (now < resumeAt) return;
    this.#ranAt = now;
    this.#needsRun = false;
    while (this.#active) {
      this.#propose(this.#active, now);
      this.#echo(this.#active);
      this.#active.run(now);
      if (!this.#close(this.#active, now)) break;
    }
    const active = this.#active;
    if (!active) return;
    for (const [slot, id] of this.bodies.due(now, (at, digest) => active.tally.echoers(at, digest))) {
      if (slot !== active.me) this.send(this.#memberAt(slot), { kind: 'body-request', id });
    }
  }

  /** R1: proposes when the input is ready, or when at least one correct member has proposed. */
  #propose(active: ActiveHeight, now: number): void {
    const { votes, me, quorum } = active;
    if (votes.proposal) return;
    let others = 0;
    for (const proposal of active.proposals) if (proposal) others += 1;
    if (now < this.#proposeAt && others <= quorum.maxFaulty) return;
    const { application, genesis, sign } = this.#options;
    const waiting = this.operations.waiting(active.height, now);
    let { body, carried } = application.propose(this.#context, waiting);
    if (body.length > bodyLimit(quorum.size)) {
      this.fault('WIRE_TOO_LARGE', undefined);
      body = new Uint8Array(0);
      carried = [];
    }
    this.operations.carried(carried);
    const id = digestOf(body);
    votes.proposal = {
      id,
      length: body.length,
      signature: sign(proposeStatement(genesis, active.height, id)),
    };
    this.bodies.hold(id, body, active.height);
    active.echo(me, id);
    this.#inbox.resolve(active, me);
    active.graceAt = now + graceMs(this.#epochMs);
    this.#proposedAt = now;
    this.#isInputWaiting = false;
    this.#proposeAt = now + FALLBACK_EPOCHS * this.#epochMs;
    this.#outbox.proposed();
  }

  /** R2: echoes the proposals that the application accepts. */
  #echo(active: ActiveHeight): void {
    const { application } = this.#options;
    for (const [slot, proposal] of active.proposals.entries()) {
      if (!proposal || active.votes.echo[slot] !== undefined || active.refused[slot]) continue;
      const body = this.bodies.get(proposal.id);
      if (!body) continue;
      if (application.validate(body, this.#context, this.#memberAt(slot))) {
        active.echo(slot, proposal.id);
        this.#outbox.echoed([slot, proposal.id]);
      } else active.refused[slot] = true;
    }
  }

  /** R10 to R12: commits to the header and ends the height once a quorum has. Returns true if the next has begun. */
  #close(active: ActiveHeight, now: number): boolean {
    for (const [slot, id] of active.votes.ready.entries()) {
      if (id !== undefined) this.bodies.want(id, slot, now);
    }
    if (!active.built && active.complete()) {
      const built = buildHeader(active, this.#context, this.bodies, this.#options.application);
      if (built && active.votes.commit && active.votes.commit.hash !== built.hash)
        return this.#diverge(active);
      if (built) active.built = built;
      if (built && !active.votes.commit) this.#commit(active, built);
    }
    const { commit } = active.votes;
    for (const [hash, slots] of active.committed()) {
      if (slots.length <= active.quorum.maxFaulty || hash === active.built?.hash) continue;
      if (commit && commit.hash !== hash) return this.#diverge(active);
      for (const slot of slots) if (slot !== active.me) this.catchUp.noteAhead(this.#memberAt(slot), now);
    }
    const { built } = active;
    if (!built || commit?.hash !== built.hash) return false;
    const cert = active.certificate(built.hash);
    if (cert.length < active.quorum.quorum) return false;
    const { roster } = this.#context;
    this.#finalize({ built, cert, roster, changes: [], final: true }, false, now);
    return true;
  }

  #commit(active: ActiveHeight, { hash }: BuiltHeader): void {
    const signature = this.#options.sign(commitStatement(this.#options.genesis, active.height, hash));
    active.votes.commit = { hash, signature };
    active.votes.changed();
    active.commits[active.me] = active.votes.commit;
  }

  #diverge(active: ActiveHeight): false {
    active.votes.diverged = true;
    this.#diverged = true;
    const own: ConsensusWrite = { table: 'own', key: 'own', value: active.votes.encode() };
    this.journal.write([own], [{ type: 'diverged', height: active.height }]);
    this.#active = undefined;
    return false;
  }

  #finalize({ built, cert, roster, changes }: Verified, jumped: boolean, now: number): void {
    if (this.#active) this.#outbox.end(this.#active);
    const me = this.#active?.me;
    const isOwnHeight = built.header.height === this.height && me !== undefined;
    if (isOwnHeight && built.header.included.some(([slot]) => slot === me)) this.operations.included();
    this.operations.decided(built.operations);
    const writes = this.chain.append(built, cert, roster, changes);
    const decided = this.chain.decisionOf(built, this.bodies, { jumped, again: false });
    writes.push(...this.bodies.begin(built.header.height + 1));
    const effects: ConsensusEffect[] = [{ type: 'decided', decided }];
    if (this.#degraded) {
      this.#degraded = false;
      effects.push({ type: 'degraded', degraded: false, height: built.header.height });
    }
    this.#degradedAt = now + DEGRADED_EPOCHS * this.#epochMs;
    this.journal.write(writes, effects);
    this.catchUp.heightDecided(built.header.height, now);
    this.#begin(now);
  }

  #memberAt(slot: number): PopId {
    return this.#context.roster[slot]!;
  }
}
