import { countBits } from '../core/math/integers.ts';

// Co-requested files. A client that requests one file often requests certain others right after it, even if no markup
// that Presage parses links them. PoPs count such pairs within visits, which are the requests of one client network
// within a minute, and exchange the counts in their summaries.
//
// In 80 of 100 visits, /level1.pak follows /game.js. When a client requests /game.js at a PoP that has served neither,
// that PoP estimates a chance of about 0.8 for /level1.pak, and can fetch it before the client does.
//
// - Pairs are directed: that B follows A implies nothing about A following B.
// - A pair counts only if this PoP has seen it, or more PoPs than may be Byzantine.
// - That test is approximate, because each PoP is hashed to one of 32 bits. PoPs that share a bit count as one, and a
//   peer that shares this PoP's bit is trusted on its own. With 97 or more PoPs, 32 may be Byzantine, so only pairs
//   with this PoP's bit count.
// - Memory is fixed: each resource keeps at most `CO_REQUESTED_MAX` files. `sequences/` covers longer visits.

/** Maximum number of co-requested files per resource. */
const CO_REQUESTED_MAX = 16;
/** Maximum number of resources with co-requested files, at 196 bytes each. */
const ROWS_MAX = 65_536;
const NONE = -1;

/** Visits in which a co-requested file followed a resource. */
export interface CoRequestCount {
  readonly coRequest: number;
  readonly visits: number;
  /** Which PoPs reported the pair, as bits. */
  readonly pops: number;
}

const bitOf = (pop: number): number => 1 << (pop & 31);

/**
 * Counts, over all PoPs, how often one resource follows another within a visit. Each resource with co-requested files
 * has a row. When rows run out, the clock algorithm (second chance) evicts one.
 */
export class CoRequestCounts {
  readonly #visits: Float32Array;
  readonly #rowOf: Int32Array;
  readonly #ownerOf: Int32Array;
  readonly #isUsed: Uint8Array;
  readonly #coRequested: Int32Array;
  readonly #counts: Float32Array;
  /** Which PoPs reported a pair, as bits. */
  readonly #pops: Int32Array;
  #hand = 0;

  constructor(capacity: number) {
    const rows = Math.min(capacity, ROWS_MAX);
    this.#visits = new Float32Array(capacity);
    this.#rowOf = new Int32Array(capacity).fill(NONE);
    this.#ownerOf = new Int32Array(rows).fill(NONE);
    this.#isUsed = new Uint8Array(rows);
    this.#coRequested = new Int32Array(rows * CO_REQUESTED_MAX).fill(NONE);
    this.#counts = new Float32Array(rows * CO_REQUESTED_MAX);
    this.#pops = new Int32Array(rows * CO_REQUESTED_MAX);
  }

  visitsOf(resource: number): number {
    return this.#visits[resource] ?? 0;
  }

  addVisits(resource: number, visits = 1): void {
    this.#visits[resource] = (this.#visits[resource] ?? 0) + visits;
  }

  /** Counts visits at `pop` in which `coRequest` followed `resource`. */
  add(pop: number, resource: number, coRequest: number, visits = 1): void {
    this.#add(bitOf(pop), resource, coRequest, visits);
  }

  /** Calls `visit` with each co-requested file of a resource. */
  save(resource: number, visit: (count: CoRequestCount) => void): void {
    const row = this.#rowOf[resource] ?? NONE;
    if (row === NONE) return;
    for (let place = row * CO_REQUESTED_MAX; place < (row + 1) * CO_REQUESTED_MAX; place += 1) {
      const coRequest = this.#coRequested[place] ?? NONE;
      if (coRequest !== NONE)
        visit({ coRequest, visits: this.#counts[place] ?? 0, pops: this.#pops[place] ?? 0 });
    }
  }

  restore(resource: number, { coRequest, visits, pops }: CoRequestCount): void {
    this.#add(pops, resource, coRequest, visits);
  }

  #add(pops: number, resource: number, coRequest: number, visits: number): void {
    const row = this.#rowOf[resource] === NONE ? this.#takeRow(resource) : (this.#rowOf[resource] ?? 0);
    this.#isUsed[row] = 1;
    const first = row * CO_REQUESTED_MAX;
    let rarest = first;
    for (let place = first; place < first + CO_REQUESTED_MAX; place += 1) {
      if (this.#coRequested[place] === coRequest) {
        this.#counts[place] = (this.#counts[place] ?? 0) + visits;
        this.#pops[place] = (this.#pops[place] ?? 0) | pops;
        return;
      }
      if ((this.#counts[place] ?? 0) < (this.#counts[rarest] ?? 0)) rarest = place;
    }
    this.#coRequested[rarest] = coRequest;
    this.#counts[rarest] = visits;
    this.#pops[rarest] = pops;
  }

  /**
   * Calls `visit` with each co-requested file of `resource`, the chance that it follows, and how often it did. Skips
   * pairs that neither `pop` nor more than `maxFaulty` PoPs reported, so that faulty PoPs cannot invent pairs. PoPs
   * that share a bit are not told apart.
   */
  forEach(
    resource: number,
    pop: number,
    maxFaulty: number,
    visit: (coRequest: number, chance: number, visits: number) => void,
  ): void {
    const row = this.#rowOf[resource] ?? NONE;
    if (row === NONE) return;
    const visits = (this.#visits[resource] ?? 0) + 1;
    for (let place = row * CO_REQUESTED_MAX; place < (row + 1) * CO_REQUESTED_MAX; place += 1) {
      const coRequest = this.#coRequested[place] ?? NONE;
      const pops = this.#pops[place] ?? 0;
      if (coRequest !== NONE && ((pops & bitOf(pop)) !== 0 || countBits(pops) > maxFaulty))
        visit(coRequest, (this.#counts[place] ?? 0) / visits, this.#counts[place] ?? 0);
    }
  }

  /** Forgets a resource, so that its number can be given to another one. */
  clear(resource: number): void {
    this.#visits[resource] = 0;
    const row = this.#rowOf[resource] ?? NONE;
    if (row !== NONE) this.#clearRow(row);
  }

  #takeRow(resource: number): number {
    const rows = this.#ownerOf.length;
    while (this.#isUsed[this.#hand] === 1) {
      this.#isUsed[this.#hand] = 0;
      this.#hand = (this.#hand + 1) % rows;
    }
    const row = this.#hand;
    this.#hand = (row + 1) % rows;
    this.#clearRow(row);
    this.#ownerOf[row] = resource;
    this.#rowOf[resource] = row;
    return row;
  }

  #clearRow(row: number): void {
    const owner = this.#ownerOf[row] ?? NONE;
    if (owner !== NONE) this.#rowOf[owner] = NONE;
    this.#ownerOf[row] = NONE;
    this.#coRequested.fill(NONE, row * CO_REQUESTED_MAX, (row + 1) * CO_REQUESTED_MAX);
    this.#counts.fill(0, row * CO_REQUESTED_MAX, (row + 1) * CO_REQUESTED_MAX);
  }
}
