import type { Profile } from '../../protocol/cluster/membership/profile.ts';
import type { PopId } from '../../protocol/core/ids.ts';
import type { Log } from '../../protocol/core/ports/log.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { DocumentExchange } from './document-exchange.ts';

// During a rolling upgrade, a new operator document may use a feature that older PoPs cannot read. If it took effect,
// they could no longer follow the cluster. The gate holds such a document, the candidate, on the PoP that has it.
//
// fra1 is upgraded, and gets a charter with a new setting. nyc1 is connected, and its profile lacks that feature, so
// fra1 keeps the previous charter. When nyc1 reconnects after its upgrade, the candidate takes effect and spreads.
//
// - Only connected PoPs block a candidate, so a dead one cannot hold up a change forever.
// - PoPs with an unknown profile are dialed, and get `REACH_MS` to connect.
// - A disconnect triggers no review, because an old PoP may only be restarting.

/** Time that a PoP has to connect before it counts as dead, real ms. */
const REACH_MS = 3_000;
/** Interval between checks of a document that waits, real ms. */
const REVIEW_MS = 10_000;

/** The other PoPs, as the network knows them. */
export interface Readers {
  readonly peers: Pick<Peers, 'self' | 'connected' | 'watch'>;
  known(): readonly PopId[];
  profileOf(pop: PopId): Profile | undefined;
  reach(pop: PopId): Promise<void>;
}

/** Holds a new document of the operator that not every release can follow: the candidate. */
export interface Gated {
  readonly isWaiting: boolean;
  /** Whether a release can follow the candidate. */
  isReadableBy(profile: Profile): boolean;
  /** Sets the function that is called with each new candidate. */
  onCandidate(review: () => void): void;
  /** Lets the candidate take effect, here and on the other PoPs. */
  release(): void;
}

/** Keeps a document from taking effect while a running PoP cannot follow it. */
export class UpgradeGate {
  readonly #gated: Gated;
  readonly #readers: Readers;
  readonly #documents: DocumentExchange;
  readonly #log: Log;
  /** Undefined until the first decision. Before it, this PoP may not know any other. */
  #roster: readonly PopId[] | undefined;
  /** Counts the candidates, so that the timers of an earlier one do nothing. */
  #turn = 0;
  #isOverdue = false;

  constructor(gated: Gated, readers: Readers, documents: DocumentExchange, log: Log) {
    this.#gated = gated;
    this.#readers = readers;
    this.#documents = documents;
    this.#log = log;
    gated.onCandidate(() => this.#begin());
    readers.peers.watch((_, up) => up && this.#review());
    if (gated.isWaiting) this.#begin();
  }

  /** Returns the connected PoPs for whose upgrade the candidate waits. */
  lacking(): PopId[] {
    const readers = this.#readers;
    if (!this.#gated.isWaiting) return [];
    return this.#concerned().filter((pop) => {
      const profile = readers.peers.connected().includes(pop) && readers.profileOf(pop);
      return profile && !this.#gated.isReadableBy(profile);
    });
  }

  decided(roster: readonly PopId[]): void {
    const isFirst = this.#roster === undefined;
    this.#roster = roster;
    if (isFirst) this.#review();
  }

  #begin(): void {
    const turn = ++this.#turn;
    const check = () => {
      if (turn !== this.#turn || !this.#gated.isWaiting) return;
      this.#isOverdue = true;
      this.#review();
      this.#documents.after(REVIEW_MS, check);
    };
    this.#isOverdue = false;
    this.#documents.after(REACH_MS, check);
    // In a large cluster, most members are not connected to this PoP.
    for (const pop of this.#unknown()) this.#readers.reach(pop).catch(() => undefined);
    this.#review();
    const lacking = this.lacking();
    if (lacking.length > 0) this.#log.warn('a new document waits until all PoPs can follow it', { lacking });
  }

  #concerned(): PopId[] {
    const readers = this.#readers;
    const pops = new Set([...(this.#roster ?? []), ...readers.known()]);
    return [...pops].filter((pop) => pop !== readers.peers.self);
  }

  /** Returns the PoPs that have not been connected since this one started. */
  #unknown(): PopId[] {
    return this.#concerned().filter((pop) => !this.#readers.profileOf(pop));
  }

  #review(): void {
    if (!this.#gated.isWaiting || this.lacking().length > 0) return;
    if (this.#isOverdue || (this.#roster && this.#unknown().length === 0)) this.#gated.release();
  }
}
