import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import { fits } from './bitfield.ts';
import { type Bodies, bodyLimit } from './bodies.ts';
import type { ResolvedEcho } from './compact-echo.ts';
import { commitStatement, digestOf, proposeStatement } from './header.ts';
import type { ActiveHeight } from './height.ts';
import type { ConsensusGossip, ProposeMessage, VoteMessage } from './messages.ts';
import type { ConsensusOptions, Equivocation, SignedProposal } from './steps.ts';

export interface Received {
  /** Whether the message contained something new, so that the voting rules must run. */
  readonly isNew: boolean;
  /** Proof that the sender signed two proposals. */
  readonly equivocation?: Equivocation;
}
const NOTHING: Received = { isNew: false };
const NEW: Received = { isNew: true };

/** Checks members' messages of the active height, with their signatures, and counts them. */
export class Inbox {
  readonly #options: Pick<ConsensusOptions, 'genesis' | 'verify'>;
  readonly #bodies: Bodies;
  /** Members that signed two proposals, and at which height. */
  readonly #equivocators = new Map<PopId, number>();

  constructor(options: Pick<ConsensusOptions, 'genesis' | 'verify'>, bodies: Bodies) {
    this.#options = options;
    this.#bodies = bodies;
  }

  /** Throws `WIRE_*`. */
  receive(active: ActiveHeight, slot: number, from: PopId, message: ConsensusGossip, now: number): Received {
    switch (message.kind) {
      case 'propose':
        return this.#propose(active, slot, from, message, now);
      case 'echo':
        return active.tally.echoes(slot, message.echoes) ? NEW : NOTHING;
      case 'compact-echo':
        return this.#count(active, active.compactEchoes.receive(slot, message.blocks)) ? NEW : NOTHING;
      case 'vote':
        return this.#vote(active, slot, from, message) ? NEW : NOTHING;
    }
  }

  #propose(active: ActiveHeight, slot: number, from: PopId, message: ProposeMessage, now: number): Received {
    const known = active.proposals[slot];
    const limit = bodyLimit(active.quorum.size);
    const { id, length, signature, body } = message;
    if (known?.id !== id) {
      if (known && this.#equivocators.get(from) === active.height) return NOTHING;
      const statement = proposeStatement(this.#options.genesis, active.height, id);
      if (!this.#options.verify(from, statement, signature)) throw new PresageError('WIRE_SIGNATURE');
      if (known) {
        this.#equivocators.set(from, active.height);
        const one: SignedProposal = [known.id, known.signature];
        const other: SignedProposal = [id, signature];
        const proposals = known.id < id ? ([one, other] as const) : ([other, one] as const);
        return { isNew: false, equivocation: { height: active.height, pop: from, proposals } };
      }
      if (length > limit) throw new PresageError('WIRE_TOO_LARGE', 'PROPOSE: body too long');
      active.proposals[slot] = message;
      active.tally.echo(slot, slot, id);
      this.resolve(active, slot);
    }
    if (this.#bodies.get(id)) return known ? NOTHING : NEW;
    if (!body) this.#bodies.want(id, slot, now);
    else if (body.length !== length || body.length > limit || digestOf(body) !== id) {
      throw new PresageError('WIRE_SCHEMA', 'PROPOSE: the body does not match its length or digest');
    } else this.#bodies.hold(id, body, active.height);
    return NEW;
  }

  /** Counts the compact ECHOs that were waiting for the proposal of `slot`. */
  resolve(active: ActiveHeight, slot: number): void {
    this.#count(active, active.compactEchoes.proposed(slot));
  }

  #count({ tally }: ActiveHeight, resolved: readonly ResolvedEcho[]): boolean {
    let changed = false;
    for (const [sender, echoes] of resolved) changed = tally.echoes(sender, echoes) || changed;
    return changed;
  }

  #vote(active: ActiveHeight, slot: number, from: PopId, message: VoteMessage): boolean {
    const { size } = active.quorum;
    const fitting = (sets: readonly Uint8Array[]) => sets.every((set) => fits(set, size));
    if (!fitting([message.ready, ...message.decided]) || !message.rounds.every(fitting)) {
      throw new PresageError('WIRE_SCHEMA', 'VOTE: wrong number of slots');
    }
    const changed = active.tally.vote(slot, message);
    const { commit } = message;
    if (!commit || active.commits[slot]) return changed;
    const statement = commitStatement(this.#options.genesis, active.height, commit.hash);
    if (!this.#options.verify(from, statement, commit.signature)) throw new PresageError('WIRE_SIGNATURE');
    active.commits[slot] = commit;
    return true;
  }
}
