import type { PopId } from '../../protocol/ids.ts';
import type { Profile } from '../../protocol/membership/profile.ts';
import type { Log } from '../../protocol/ports/log.ts';
import type { Peers } from '../../protocol/ports/peers.ts';
import type { ActiveCharter } from './charter.ts';
import type { DocumentExchange } from './document-exchange.ts';

/** Time that a PoP has to connect before it counts as dead, real ms. */
const REACH_MS = 3_000;
/** Interval between checks of a charter that waits, real ms. */
const REVIEW_MS = 10_000;

/** The other PoPs, as the network knows them. */
export interface CharterReaders {
  readonly peers: Pick<Peers, 'self' | 'watch'>;
  known(): readonly PopId[];
  isLinked(pop: PopId): boolean;
  profileOf(pop: PopId): Profile | undefined;
  reach(pop: PopId): Promise<void>;
}

/** A charter that waits, because it adds features that some PoPs cannot read. */
export interface WithheldCharter {
  readonly version: number;
  readonly features: readonly string[];
  /** Connected PoPs whose release cannot read one of the features. */
  readonly lacking: readonly PopId[];
}

/** Keeps a charter that adds a feature from taking effect while a running PoP cannot read it. A dead PoP has no say. */
export class CharterGate {
  readonly #charters: ActiveCharter;
  readonly #readers: CharterReaders;
  readonly #documents: DocumentExchange;
  readonly #log: Log;
  /** Undefined until the first decision. Before it, this PoP may not have heard of any other. */
  #roster: readonly PopId[] | undefined;
  /** Counts the candidates, so that the timers of an earlier one do nothing. */
  #turn = 0;
  #isOverdue = false;

  constructor(charters: ActiveCharter, readers: CharterReaders, documents: DocumentExchange, log: Log) {
    this.#charters = charters;
    this.#readers = readers;
    this.#documents = documents;
    this.#log = log;
    charters.onCandidate(() => this.#begin());
    // The loss of a PoP is left to the timer, because an old one may only be restarting.
    readers.peers.watch((_, up) => up && this.#review());
    if (charters.candidate()) this.#begin();
  }

  withheld(): WithheldCharter | undefined {
    const candidate = this.#charters.candidate();
    const readers = this.#readers;
    if (!candidate) return undefined;
    const lacks = (pop: PopId) =>
      candidate.features.some((name) => readers.profileOf(pop)?.features.includes(name) === false);
    const lacking = readers.known().filter((pop) => readers.isLinked(pop) && lacks(pop));
    return lacking.length > 0 ? { ...candidate, lacking } : undefined;
  }

  decided(roster: readonly PopId[]): void {
    const isFirst = this.#roster === undefined;
    this.#roster = roster;
    if (isFirst) this.#review();
  }

  #begin(): void {
    const turn = ++this.#turn;
    const check = () => {
      if (turn !== this.#turn || !this.#charters.candidate()) return;
      this.#isOverdue = true;
      this.#review();
      this.#documents.after(REVIEW_MS, check);
    };
    this.#isOverdue = false;
    this.#documents.after(REACH_MS, check);
    // In a large cluster, most members are not connected to this PoP.
    for (const pop of this.#unknown()) this.#readers.reach(pop).catch(() => undefined);
    this.#review();
    const withheld = this.withheld();
    if (withheld)
      this.#log.warn('the newer charter waits until all PoPs can read its features', { ...withheld });
  }

  /** Returns the PoPs that have not been connected since this one started. */
  #unknown(): PopId[] {
    const readers = this.#readers;
    const pops = new Set([...(this.#roster ?? []), ...readers.known()]);
    return [...pops].filter((pop) => pop !== readers.peers.self && !readers.profileOf(pop));
  }

  #review(): void {
    if (!this.#charters.candidate() || this.withheld()) return;
    if (this.#isOverdue || (this.#roster && this.#unknown().length === 0)) this.#charters.release();
  }
}
