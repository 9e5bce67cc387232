import { type Header, inSlotOrder } from '../../../protocol/consensus/agreement/header.ts';
import type { ConsensusMessage } from '../../../protocol/consensus/agreement/messages.ts';
import type { Decided, Equivocation } from '../../../protocol/consensus/agreement/steps.ts';
import type { DecidedState } from '../../../protocol/consensus/decision/state.ts';
import type { PopId } from '../../../protocol/core/ids.ts';

/** A violated invariant. The message starts with its name. */
export class Broken extends Error {}

interface SentVotes {
  readonly height: number;
  readonly echo: Map<number, string>;
  /** Decided bits first, then AUX by round. Votes are cumulative, so the latest message contains them all. */
  readonly votes: (readonly [Uint8Array, Uint8Array])[];
}

const contrary = (a: Uint8Array, b: Uint8Array): boolean => a.some((byte, at) => (byte & (b[at] ?? 0)) !== 0);

/** Checks the invariants of agreement, using only the messages and decisions of honest PoPs. */
export class Witness {
  readonly #decided = new Map<number, { hash: string; header: Header; roster: readonly PopId[] }>();
  readonly #rosters = new Map<number, readonly PopId[]>();
  readonly #told = new Map<PopId, number>();
  readonly #vouched = new Set<string>();
  readonly #published = new Map<string, string>();
  readonly #honest: ReadonlySet<PopId>;
  readonly #least: (size: number) => number;
  /** Votes of each PoP at its latest height. */
  readonly #votes = new Map<PopId, SentVotes>();
  /** Plan hash by state hash. */
  readonly #plans = new Map<string, string>();
  decisions = 0;
  /** Heights at which an honest PoP voted beyond the first round. */
  readonly contested = new Set<number>();
  round = 0;
  highest = 0;

  /** `least` returns the minimum number of proposals in a decision for a roster size. */
  constructor(founders: readonly PopId[], honest: ReadonlySet<PopId>, least: (size: number) => number) {
    this.#least = least;
    this.#rosters.set(1, inSlotOrder(founders));
    this.#honest = honest;
  }

  /** The roster of a height, once the one before is decided. */
  roster(height: number): readonly PopId[] | undefined {
    return this.#rosters.get(height);
  }

  /** Returns the highest height that a PoP has reported as decided. */
  told(pop: PopId): number {
    return this.#told.get(pop) ?? 0;
  }

  /** Records that an honest PoP has proposed or validated a body. */
  vouched(height: number, proposer: PopId, id: string): void {
    this.#vouched.add(`${height} ${proposer} ${id}`);
  }

  restarted(pop: PopId, decided: Decided | undefined): void {
    const told = this.told(pop);
    if (told > (decided?.header.height ?? 0))
      throw new Broken(`persistence: ${told} was decided, then forgotten`);
  }

  decides(pop: PopId, { header, hash, roster, again }: Decided): void {
    const { height } = header;
    if (!again && height <= this.told(pop)) throw new Broken(`persistence: ${height} decided twice`);
    this.#told.set(pop, Math.max(height, this.told(pop)));
    const known = this.#decided.get(height);
    if (known) {
      if (known.hash !== hash) throw new Broken(`agreement: two decisions at height ${height}`);
      return;
    }
    this.#decided.set(height, { hash, header, roster });
    this.#rosters.set(height + 1, roster);
    this.decisions += 1;
    this.highest = Math.max(this.highest, height);
    const next = this.#decided.get(height + 1);
    if (next && next.header.previous !== hash) throw new Broken(`agreement: height ${height + 1} forks`);
    const previous = this.#decided.get(height - 1);
    if (previous && header.previous !== previous.hash) throw new Broken(`agreement: height ${height} forks`);
    const members = this.#rosters.get(height);
    if (members) this.#valid(header, members);
  }

  #valid({ height, included }: Header, members: readonly PopId[]): void {
    if (included.length < this.#least(members.length)) {
      throw new Broken(`validity: ${included.length} of ${members.length} included at ${height}`);
    }
    for (const [slot, id] of included) {
      const proposer = members[slot];
      if (!proposer || !this.#vouched.has(`${height} ${proposer} ${id}`)) {
        throw new Broken(`validity: a body at ${height} that no honest PoP made or accepted`);
      }
    }
  }

  /** Checks that a state penalizes no honest PoP and has no revoked member. */
  applied({ height, members, banned }: DecidedState): void {
    for (const { pop, penaltyUntil } of members) {
      if (penaltyUntil > 0 && this.#honest.has(pop)) throw new Broken(`penalty: an honest PoP at ${height}`);
      if (banned.pops.includes(pop)) throw new Broken(`roster: a banned PoP is a member after ${height}`);
    }
  }

  /** Checks that all honest PoPs derive the same plan from a state. */
  plans(state: string, plan: string): void {
    const known = this.#plans.get(state) ?? plan;
    if (known !== plan) throw new Broken('agreement: two plans of one state');
    this.#plans.set(state, plan);
  }

  /** Checks that evidence of equivocation never names an honest PoP. */
  accused({ pop, height }: Equivocation): void {
    if (this.#honest.has(pop)) throw new Broken(`constancy: an honest PoP proposed twice at ${height}`);
  }

  /** Throws, because an honest PoP has computed a different state than the cluster. */
  diverged(height: number): void {
    throw new Broken(`agreement: an honest PoP computed a different state at height ${height}`);
  }

  /** Checks that a message of an honest PoP contradicts none of its earlier ones, even across crashes. */
  published(pop: PopId, message: ConsensusMessage): void {
    if (message.kind !== 'propose' && message.kind !== 'echo' && message.kind !== 'vote') return;
    let sent = this.#votes.get(pop);
    if (!sent || sent.height < message.height) {
      sent = { height: message.height, echo: new Map(), votes: [] };
      this.#votes.set(pop, sent);
    }
    if (message.height < sent.height) throw new Broken('constancy: a PoP returned to an earlier height');
    if (message.kind === 'propose') this.#once(pop, `${message.height} propose`, message.id);
    else if (message.kind === 'echo') {
      for (const [slot, id] of message.echoes) {
        if ((sent.echo.get(slot) ?? id) !== id) throw new Broken('constancy: two ECHOs for a slot');
        sent.echo.set(slot, id);
      }
    } else {
      if (message.commit) this.#once(pop, `${message.height} commit`, message.commit.hash);
      const pairs = [message.decided, ...message.rounds.map(([, , a0, a1]) => [a0, a1] as const)];
      for (const [at, pair] of pairs.entries()) {
        const published = sent.votes[at];
        if (published && (contrary(pair[0], published[1]) || contrary(pair[1], published[0]))) {
          throw new Broken(`constancy: ${at === 0 ? 'two decisions' : 'two AUX'} for a slot`);
        }
        sent.votes[at] = pair;
        if (at > 1 && (pair[0].length > 0 || pair[1].length > 0)) {
          this.round = Math.max(this.round, at - 1);
          this.contested.add(message.height);
        }
      }
    }
  }

  #once(pop: PopId, what: string, value: string): void {
    const key = `${pop} ${what}`;
    const published = this.#published.get(key);
    if (published !== undefined && published !== value) throw new Broken(`constancy: ${what} contradicted`);
    this.#published.set(key, value);
  }
}
