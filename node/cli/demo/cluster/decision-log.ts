import type { EventData } from '../../../../protocol/core/ports/events.ts';

/** The parts of a decision that are compared. */
export type DecidedPart = 'header' | 'state' | 'plan';
const PARTS = ['header', 'state', 'plan'] as const satisfies readonly DecidedPart[];

/** A height for which different hashes were reported, by two PoPs or by the same one. */
export interface DecisionDifference {
  readonly height: number;
  readonly part: DecidedPart;
  /** The reported hashes, by PoP name. */
  readonly told: Readonly<Record<string, readonly string[]>>;
}

export interface DecisionComparison {
  /** Number of heights reported by at least one PoP, and by at least two. */
  readonly heights: number;
  readonly sharedHeights: number;
  /** Number of heights with a plan from at least two PoPs. A PoP skips the plan if the next height is decided first. */
  readonly sharedPlans: number;
  readonly differing: readonly DecisionDifference[];
}

/** Maximum number of differences listed. */
const DIFFERENCES_MAX = 20;

type DecisionHashes = Pick<EventData['decision'], 'height' | 'hash' | 'stateHash' | 'planHash'>;

/** Collects and compares the `decision` events of all PoPs. */
export class DecisionLog {
  /** Hashes by height, part and PoP. After a restart, a PoP reports its last height a second time. */
  readonly #heights = new Map<number, Record<DecidedPart, Map<string, Set<string>>>>();

  add(pop: string, { height, hash, stateHash, planHash }: DecisionHashes): void {
    const known = this.#heights.getOrInsertComputed(height, () => ({
      header: new Map(),
      state: new Map(),
      plan: new Map(),
    }));
    const values = { header: hash, state: stateHash, plan: planHash };
    for (const part of PARTS) {
      const value = values[part];
      if (value === null) continue;
      const hashes = known[part].get(pop) ?? new Set();
      known[part].set(pop, hashes.add(value));
    }
  }

  compare(): DecisionComparison {
    const differing: DecisionDifference[] = [];
    let sharedHeights = 0;
    let sharedPlans = 0;
    for (const [height, parts] of [...this.#heights].sort(([a], [b]) => a - b)) {
      if (parts.header.size > 1) sharedHeights += 1;
      if (parts.plan.size > 1) sharedPlans += 1;
      for (const part of PARTS) {
        const values = new Set([...parts[part].values()].flatMap((hashes) => [...hashes]));
        if (values.size < 2 || differing.length >= DIFFERENCES_MAX) continue;
        const told = Object.fromEntries([...parts[part]].map(([pop, all]) => [pop, [...all]]));
        differing.push({ height, part, told });
      }
    }
    return { heights: this.#heights.size, sharedHeights, sharedPlans, differing };
  }
}
