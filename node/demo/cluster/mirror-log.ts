import type { ClientResult } from './clients.ts';

/** A replica that a PoP mirrored. */
export interface MirrorRecord {
  /** Address of the PoP. */
  readonly pop: string;
  readonly path: string;
  readonly size: number;
  readonly source: 'plan' | 'speculative';
  /** Time of the `mirror` event, by `Clients.elapsedMs`. */
  readonly atMs: number;
}

/** Replicas that one PoP mirrored: their number, their bytes, and the number of speculative ones. */
export interface MirrorTotals {
  readonly mirrored: number;
  readonly mirroredBytes: number;
  readonly speculative: number;
}

/** Usage of mirrored replicas. */
export interface MirrorAccount {
  /** Mirrored (resource, PoP) pairs and their bytes. A repeated transfer counts only in `bytes`. */
  readonly pairs: number;
  readonly bytes: number;
  /** Pairs whose first client request found the replica there. */
  readonly beforeFirstRequest: number;
  /** Bytes of replicas that had no hit before the run ended. */
  readonly unusedBytes: number;
  /** The part of `unusedBytes` that was mirrored too close to the end to be evaluated. */
  readonly unjudgedBytes: number;
}

/** Replicas that are mirrored in this final share of the run have too little time to be used. */
const LATE_SHARE = 0.1;

/** Compares the mirrored replicas of a run with its requests. */
export class MirrorLog {
  readonly #records: MirrorRecord[] = [];
  readonly #pairs = new Set<string>();
  readonly #totals = new Map<string, MirrorTotals>();

  add(record: MirrorRecord): void {
    this.#records.push(record);
    this.#pairs.add(pairOf(record.pop, record.path));
    const { mirrored, mirroredBytes, speculative } = this.totals(record.pop);
    this.#totals.set(record.pop, {
      mirrored: mirrored + 1,
      mirroredBytes: mirroredBytes + record.size,
      speculative: speculative + (record.source === 'speculative' ? 1 : 0),
    });
  }

  has(pop: string, path: string): boolean {
    return this.#pairs.has(pairOf(pop, path));
  }

  totals(pop: string): MirrorTotals {
    return this.#totals.get(pop) ?? { mirrored: 0, mirroredBytes: 0, speculative: 0 };
  }

  /**
   * Evaluates the replicas mirrored up to `endMs`. A pair counts in `beforeFirstRequest` only if the PoP reported the
   * transfer and the first client saw a hit.
   */
  account(
    results: readonly ClientResult[],
    endMs: number,
  ): Readonly<Record<MirrorRecord['source'] | 'all', MirrorAccount>> {
    const requests = byPair(results);
    const all = emptyAccount();
    const accounts = { plan: emptyAccount(), speculative: emptyAccount(), all };
    const seen = new Set<string>();
    for (const record of this.#records) {
      if (record.atMs > endMs) continue;
      const pair = pairOf(record.pop, record.path);
      const asked = requests.get(pair) ?? [];
      const used = asked.some((request) => request.doneMs >= record.atMs && request.cacheStatus.hit);
      const first = asked[0];
      const before =
        !seen.has(pair) && first !== undefined && isMirrored(first) && first.doneMs >= record.atMs;
      for (const account of [accounts[record.source], all]) {
        if (!seen.has(pair)) account.pairs += 1;
        account.bytes += record.size;
        if (before) account.beforeFirstRequest += 1;
        if (!used) {
          account.unusedBytes += record.size;
          if (record.atMs > endMs * (1 - LATE_SHARE)) account.unjudgedBytes += record.size;
        }
      }
      seen.add(pair);
    }
    return accounts;
  }
}

const emptyAccount = () => ({ pairs: 0, bytes: 0, beforeFirstRequest: 0, unusedBytes: 0, unjudgedBytes: 0 });

/** Whether the response was a hit on a replica that no client of this PoP had requested before. */
function isMirrored(request: ClientResult): boolean {
  const { hit, detail } = request.cacheStatus;
  return hit && detail !== 'client';
}

export const pairOf = (pop: string, path: string): string => `${pop} ${path}`;

/** Groups results by pair, in the order in which the requests were sent. */
function byPair(results: readonly ClientResult[]): ReadonlyMap<string, readonly ClientResult[]> {
  return Map.groupBy(
    results.toSorted((a, b) => a.sentMs - b.sentMs),
    ({ pop, path }) => pairOf(pop, path),
  );
}
