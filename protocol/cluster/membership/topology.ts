import { createHash } from 'node:crypto';
import type { PopId } from '../../core/ids.ts';
import { mix32 } from '../../core/math/rendezvous.ts';

/** Largest cluster in which all PoPs are connected to each other. */
export const FULL_MESH = 64;
/**
 * In a larger cluster, each PoP dials this many peers: those with the lowest scores. A pair has the same score on both
 * sides, so a PoP gets few additional connections, some 40 in all.
 */
export const NEIGHBORS = 36;

/** 32-bit hash of a PoP's id. */
const markOf = (pop: PopId): number => createHash('sha256').update(pop).digest().readUInt32BE();

/** Score of a pair of PoPs, from their hashes. */
const scoreOf = (one: number, other: number): number => mix32(one ^ other);

/** The peers to which a PoP keeps connections. `known`: all other PoPs. */
export function chooseNeighbors(self: PopId, known: readonly PopId[]): readonly PopId[] {
  if (known.length < FULL_MESH) return known;
  return chosenOf(
    markOf(self),
    known.map((pop) => ({ pop, mark: markOf(pop) })),
  );
}

function chosenOf(own: number, others: readonly { readonly pop: PopId; readonly mark: number }[]): PopId[] {
  if (others.length < FULL_MESH) return others.map(({ pop }) => pop);
  const scored = others.map(({ pop, mark }) => ({ pop, score: scoreOf(own, mark) }));
  scored.sort((a, b) => a.score - b.score || (a.pop < b.pop ? -1 : 1));
  return scored.slice(0, NEIGHBORS).map(({ pop }) => pop);
}

/** All connections of a cluster. Every PoP computes the same ones. */
export class Topology {
  readonly #of: ReadonlyMap<PopId, ReadonlySet<PopId>>;
  readonly #marks: ReadonlyMap<PopId, number>;

  constructor(pops: readonly PopId[]) {
    const marked = pops.map((pop) => ({ pop, mark: markOf(pop), neighbors: new Set<PopId>() }));
    const byId = new Map(marked.map((one) => [one.pop, one]));
    for (const { pop, mark, neighbors } of marked) {
      const others = marked.filter((other) => other.pop !== pop);
      for (const other of chosenOf(mark, others)) {
        neighbors.add(other);
        byId.get(other)?.neighbors.add(pop);
      }
    }
    this.#of = new Map(marked.map(({ pop, neighbors }) => [pop, neighbors]));
    this.#marks = new Map(marked.map(({ pop, mark }) => [pop, mark]));
  }

  /** Returns a cached topology for the same list, or for one that is equal to the last. */
  static among(pops: readonly PopId[]): Topology {
    const links = MADE.getOrInsertComputed(pops, () =>
      sameAs(pops, last.pops) ? last.links : new Topology(pops),
    );
    last = { pops, links };
    return links;
  }

  of(pop: PopId): ReadonlySet<PopId> {
    return this.#of.get(pop) ?? NONE;
  }

  /** Score of a pair of members, the same in both directions. */
  score(one: PopId, other: PopId): number {
    return scoreOf(this.#marks.get(one) ?? 0, this.#marks.get(other) ?? 0);
  }
}

const NONE: ReadonlySet<PopId> = new Set();
const MADE = new WeakMap<readonly PopId[], Topology>();
let last = { pops: [] as readonly PopId[], links: new Topology([]) };

/** Whether two lists have the same PoPs in the same order. */
export const sameAs = (a: readonly PopId[], b: readonly PopId[]): boolean =>
  a === b || (a.length === b.length && a.every((pop, index) => pop === b[index]));
