import { FULL_MESH, sameAs, Topology } from '../../cluster/membership/topology.ts';
import type { PopId } from '../../core/ids.ts';
import { NOTICES_PROTOCOL } from './messages.ts';
import type { Notice } from './notice.ts';

/** PoPs that forward a notice to each PoP that is not connected to its issuer. */
const RELAYS = 2;
/**
 * Time after issuing during which gossip and relays still deliver a notice, ms. After that, peers may have missed it.
 */
const IN_TRANSIT_MS = 10_000;
/** Maximum number of issuers whose relay targets are cached. */
const MAX_ISSUERS = 1_024;

/**
 * Chooses to which PoPs a notice is sent directly. Up to 64 PoPs, all are connected to all, and the issuer reaches them
 * itself. In a larger cluster, PoPs that are connected to the issuer forward its notices over streams, so that every
 * PoP has them after two hops: each PoP without a connection to the issuer is served by two that are connected to both,
 * and all PoPs choose the same two. Gossip alone takes a third hop to some PoPs, which is slow in a worldwide cluster.
 */
export class Fanout {
  readonly #self: PopId;
  readonly #roster: () => readonly PopId[];
  #lastRoster: readonly PopId[] = [];
  #links: Topology | undefined;
  readonly #relayed = new Map<PopId, readonly PopId[]>();

  constructor(self: PopId, roster: () => readonly PopId[]) {
    this.#self = self;
    this.#roster = roster;
  }

  /**
   * PoPs to which this PoP sends its own notices: those connected, and if every PoP must acknowledge (`proven`), also
   * those that it first has to connect to.
   */
  ofOwn(connected: Iterable<PopId>, proven: boolean): Iterable<PopId> {
    const roster = this.#roster();
    if (!proven || roster.length <= FULL_MESH) return connected;
    return new Set([...connected, ...roster.filter((pop) => pop !== this.#self)]);
  }

  /** Whether the cluster has no other PoPs than those connected, so that gossip would reach no further. */
  isAll(connected: readonly PopId[]): boolean {
    const roster = this.#roster();
    if (roster.length === 0 || roster.length > FULL_MESH) return false;
    const reached = new Set(connected);
    return roster.every((pop) => pop === this.#self || reached.has(pop));
  }

  /** PoPs to which this PoP forwards the notices of an issuer. */
  relayed(issuer: PopId): readonly PopId[] {
    const links = this.#currentLinks();
    if (!links) return [];
    const known = this.#relayed.get(issuer) ?? this.#relayedBy(links, issuer);
    if (this.#relayed.size < MAX_ISSUERS) this.#relayed.set(issuer, known);
    return known;
  }

  /** Whether gossip and relays may still be delivering a notice. If so, it triggers no reconciliation. */
  isInTransit({ seq }: Notice, now: number): boolean {
    return this.#roster().length > FULL_MESH && Math.abs(now - seq) < IN_TRANSIT_MS;
  }

  #relayedBy(links: Topology, issuer: PopId): readonly PopId[] {
    const reached = links.of(issuer);
    if (!reached.has(this.#self)) return [];
    return [...links.of(this.#self)].filter((pop) => {
      if (pop === issuer || reached.has(pop)) return false;
      const relays = [...links.of(pop)].filter((one) => reached.has(one));
      const own = links.score(this.#self, pop);
      return relays.filter((one) => links.score(one, pop) < own).length < RELAYS;
    });
  }

  /** Undefined if all PoPs are connected to each other. */
  #currentLinks(): Topology | undefined {
    const roster = this.#roster();
    if (roster.length <= FULL_MESH) return undefined;
    if (this.#links && sameAs(roster, this.#lastRoster)) return this.#links;
    this.#lastRoster = roster;
    this.#relayed.clear();
    this.#links = Topology.among(roster.includes(this.#self) ? roster : [this.#self, ...roster]);
    return this.#links;
  }
}

/** Time after which an unacknowledged push falls back to gossip, ms. Worldwide round trips take about 300 ms. */
const PUSH_TIMEOUT_MS = 500;

interface Unconfirmed {
  readonly notices: readonly Notice[];
  readonly since: number;
  /** Peers that have not acknowledged yet. */
  readonly left: Set<PopId>;
}

/**
 * This PoP's notices that were pushed to all other PoPs and therefore not gossiped. If a push fails or times out, they
 * are gossiped too, because other PoPs may reach a peer that the issuer cannot.
 */
export class UnconfirmedNotices {
  readonly #unconfirmed = new Map<string, Unconfirmed>();

  /** Whether the next notice would have to wait for a free slot on the stream to a peer. */
  get isFull(): boolean {
    return this.#unconfirmed.size >= NOTICES_PROTOCOL.concurrency;
  }

  /** Records that notices are being pushed to `peers`. */
  pushed(notices: readonly Notice[], peers: Iterable<PopId>, now: number): void {
    const left = new Set(peers);
    const [first] = notices;
    if (first && left.size > 0) this.#unconfirmed.set(first.id, { notices, since: now, left });
  }

  /** Records that a peer has acknowledged all notices of a push. */
  confirmed(peer: PopId, ids: readonly string[]): void {
    for (const id of ids) {
      const one = this.#unconfirmed.get(id);
      if (one?.left.delete(peer) && one.left.size === 0) this.#unconfirmed.delete(id);
    }
  }

  /** Removes and returns the notices that a lost peer has not acknowledged. */
  takeLost(peer: PopId): Notice[][] {
    return this.#take(({ left }) => left.has(peer));
  }

  /** Removes and returns the notices that some peer has not acknowledged in time. */
  takeOverdue(now: number): Notice[][] {
    return this.#take(({ since }) => now - since >= PUSH_TIMEOUT_MS);
  }

  #take(isWanted: (one: Unconfirmed) => boolean): Notice[][] {
    const taken = [...this.#unconfirmed].filter(([, one]) => isWanted(one));
    for (const [id] of taken) this.#unconfirmed.delete(id);
    return taken.map(([, { notices }]) => [...notices]);
  }
}
