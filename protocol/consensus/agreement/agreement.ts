import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import type { GossipVerdict } from '../../core/ports/gossip.ts';
import { RateLimiter } from './limits.ts';
import {
  type ConsensusGossip,
  type ConsensusMessage,
  type DecisionMessage,
  decodeConsensus,
  encodeConsensus,
  isGossip,
} from './messages.ts';
import { HeightSequence } from './sequence.ts';
import type { ConsensusEffect, ConsensusInput, ConsensusOptions } from './steps.ts';

// Leaderless Byzantine consensus. All PoPs need the same forecasts and the same list of members (the roster), and any
// of them may be slow, down or compromised. Decisions are numbered by height, usually one per epoch. At each height,
// every member proposes, and the members vote on which proposals count: an asynchronous common subset.
//
// Take four PoPs, of which D is down. A, B and C broadcast their proposals and vote to include them. After a grace
// period, they vote to exclude D's. Each computes the next state from the three proposals and signs its header. Three
// signatures decide the height, and prove the decision to D when it returns.
//
// - Of n members, at most ⌊(n−1)/3⌋ may be Byzantine, so fewer than four tolerate none. See `quorum.ts`.
// - Within that bound, two correct PoPs never decide differently, whatever the delays. Timers affect only progress.
// - Progress needs a quorum. The coin is predictable, so an attacker who controls all delays could stall a height.
// - `Journal` sends no vote before it is on disk, so a PoP does not contradict itself after a crash.
// - Votes are cumulative, so a PoP that has lost messages needs only the newest one of each peer.
//
// `HeightSequence` and `ActiveHeight` have the rules, R1 to R12. `../decision/` defines what is decided.

const NEVER = Number.POSITIVE_INFINITY;
/** Members to which a PoP outside the roster sends its join request at a time. */
const JOIN_REQUESTS = 4;

/** The consensus state machine of one PoP. It connects the voting rules to peers, disk and timers. */
export class Consensus {
  readonly #options: ConsensusOptions;
  readonly #decode: (bytes: Uint8Array) => ConsensusMessage;
  readonly #heights: HeightSequence;
  readonly #limiter = new RateLimiter();
  #effects: ConsensusEffect[] = [];
  #timer = NEVER;
  /** This PoP hurries to leave, and is still a member. */
  #isHandingOver = false;

  constructor(options: ConsensusOptions) {
    this.#options = options;
    this.#decode = options.decode ?? decodeConsensus;
    this.#heights = new HeightSequence(options, (effect) => this.#effects.push(effect));
  }

  /** The last height decided, 0 before the first. */
  get height(): number {
    return this.#heights.chain.height;
  }

  get roster(): readonly PopId[] {
    return this.#heights.chain.roster;
  }

  get degraded(): boolean {
    return this.#heights.degraded;
  }

  get diverged(): boolean {
    return this.#heights.diverged;
  }

  /** Whether this PoP votes at the active height. */
  get voting(): boolean {
    return this.#heights.voting;
  }

  /** `now` is real, monotonic time in ms. */
  step(input: ConsensusInput, now: number): ConsensusEffect[] {
    const heights = this.#heights;
    switch (input.type) {
      case 'start':
        heights.start(now);
        for (const peer of this.#peers()) this.#requestDecisions(peer);
        break;
      case 'gossip':
        this.#receiveGossip(input.from, input.bytes, now);
        break;
      case 'direct':
        this.#receiveDirect(input.from, input.bytes, now);
        break;
      case 'persisted':
        heights.journal.persisted(input.token);
        break;
      case 'not-persisted':
        heights.journal.notPersisted(input.token, now);
        heights.fault(input.code, undefined);
        break;
      case 'peer':
        // A sole member decides alone. If its disk is outdated, only a PoP outside its roster can show that.
        if (heights.isMember(input.peer) || this.roster.length === 1) this.#requestDecisions(input.peer);
        break;
      case 'operation':
        if (!heights.operations.add(input.operation, input.purpose)) heights.fault('MAILBOX_FULL', undefined);
        break;
      case 'propose':
        heights.inputReady(now);
        break;
      case 'hurry':
        heights.hurry(now);
        break;
      case 'leaving':
        this.#leave(input.operation, input.isUrgent === true, now);
        break;
      case 'joining':
        heights.joinRequests.operation = input.operation;
        break;
      case 'tick':
        this.#timer = NEVER;
        break;
    }
    return this.#finish(now);
  }

  /** Handles a gossip message and returns the verdict on it. */
  receive(
    from: PopId,
    bytes: Uint8Array,
    now: number,
  ): { verdict: GossipVerdict; effects: ConsensusEffect[] } {
    const verdict = this.#receiveGossip(from, bytes, now);
    return { verdict, effects: this.#finish(now) };
  }

  #finish(now: number): ConsensusEffect[] {
    this.#heights.journal.tick(now);
    const peer = this.#heights.catchUp.nextPeer(now);
    if (peer) this.#requestDecisions(peer);
    this.#requestJoin(now);
    this.#heights.checkDegraded(now);
    this.#heights.run(now);
    this.#handOver();
    this.#setTimer();
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  #peers(): PopId[] {
    return this.roster.filter((pop) => pop !== this.#options.self);
  }

  #requestDecisions(peer: PopId): void {
    this.#heights.send(peer, { kind: 'sync', height: this.#heights.chain.nextMissing });
  }

  #requestJoin(now: number): void {
    const { joinRequests } = this.#heights;
    if (now < joinRequests.at || this.diverged) return;
    const { operation } = joinRequests;
    const isMember = this.#heights.isMember(this.#options.self);
    for (const member of joinRequests.due(now, this.#peers(), JOIN_REQUESTS)) {
      if (operation && !isMember) this.#heights.send(member, { kind: 'join', operation });
      this.#requestDecisions(member);
    }
  }

  /** Sends the leave request without waiting for the disk, which may be slow or broken. */
  #leave(operation: Uint8Array, isUrgent: boolean, now: number): void {
    // The last member cannot leave, because only members can admit new PoPs.
    if (this.roster.length < 2) return;
    this.#heights.joinRequests.operation = undefined;
    this.#heights.operations.add(operation, 'leave');
    const bytes = encodeConsensus({ kind: 'join', operation });
    for (const to of this.#peers()) this.#effects.push({ type: 'send', to, bytes });
    this.#isHandingOver = isUrgent;
    if (isUrgent) this.#heights.hurry(now);
  }

  /** Sends the decision by which this PoP has left. Its last gossip may be lost, and it will not repeat it. */
  #handOver(): void {
    if (!this.#isHandingOver || this.#heights.isMember(this.#options.self)) return;
    this.#isHandingOver = false;
    for (const peer of this.#peers()) this.#sendDecision(peer, this.height);
  }

  #receiveGossip(from: PopId, bytes: Uint8Array, now: number): GossipVerdict {
    if (from === this.#options.self) return { verdict: 'ignore', code: 'WIRE_ORIGIN' };
    let message: ConsensusGossip;
    try {
      const decoded = this.#decode(bytes);
      if (!isGossip(decoded)) throw new PresageError('WIRE_SCHEMA', 'consensus: direct message over gossip');
      message = decoded;
    } catch (error) {
      return this.#heights.reject(error, from);
    }
    if (message.height >= this.#heights.height) return this.#heights.receive(from, message, now);
    if (this.#heights.catchUp.needsDecision(from, message.height, now))
      this.#sendDecision(from, message.height);
    return { verdict: 'accept' };
  }

  #receiveDirect(from: PopId, bytes: Uint8Array, now: number): void {
    const heights = this.#heights;
    try {
      const message = this.#decode(bytes);
      if (isGossip(message)) {
        throw new PresageError('WIRE_SCHEMA', 'consensus: gossip message sent directly');
      }
      if (!this.#limiter.take(from, message.kind, now)) throw new PresageError('PEER_BUSY');
      switch (message.kind) {
        case 'sync':
          this.#sendDecision(from, message.height);
          return;
        case 'body-request': {
          const body = heights.bodies.get(message.id);
          if (body) heights.send(from, { kind: 'body', id: message.id, bytes: body });
          return;
        }
        case 'body':
          heights.receiveBody(message.id, message.bytes);
          return;
        case 'decision':
          this.#receiveDecision(from, message, now);
          return;
        case 'join': {
          const isMember = heights.isMember(from);
          heights.operations.receive(from, message.operation, isMember, heights.height, now);
        }
      }
    } catch (error) {
      heights.reject(error, from);
    }
  }

  /** Sends the decisions since `height`, or the proof that the active height is almost decided. */
  #sendDecision(to: PopId, height: number): void {
    const heights = this.#heights;
    const held = [height, heights.heldSeq(to, height)] as const;
    const past = heights.chain.answer(height);
    const almost = past ? undefined : heights.almostDecided(height);
    const decision = past ?? {
      headers: [],
      snapshot: almost?.state ?? new Uint8Array(0),
      tip: almost?.tip,
    };
    heights.send(to, { kind: 'decision', ...decision, held });
  }

  #receiveDecision(from: PopId, message: DecisionMessage, now: number): void {
    const { chain } = this.#heights;
    this.#heights.checkHeldVotes(from, message.held, now);
    if (this.diverged) return;
    const before = chain.nextMissing;
    const verified = chain.verify(message);
    if (verified) this.#heights.receiveDecision(verified, now);
    // A long history arrives in parts: request the next one from the same peer.
    else if (chain.nextMissing > before) this.#requestDecisions(from);
  }

  #setTimer(): void {
    const { catchUp, joinRequests, nextAt } = this.#heights;
    const at = Math.min(catchUp.askAt, this.diverged ? NEVER : joinRequests.at, nextAt);
    if (at === this.#timer || at === NEVER) return;
    this.#timer = at;
    this.#effects.push({ type: 'timer', at });
  }
}
