/**
 * Sends part of an overloaded PoP's clients to other PoPs, without overloading these. Loads are sixteenths of a PoP's
 * capacity, 0 … 15.
 *
 * `keep` is the part of its own demand that a PoP keeps. It changes only once per epoch, because load reports arrive
 * once per epoch. It changes by the square root of the error, because resolvers cache DNS responses for their TTL. Both
 * dampen oscillations.
 */

/** Load above which a PoP sheds demand. Reports arrive late, so it must be well below 15. */
const SHED_ABOVE = 12;
/** Load to which an overloaded PoP sheds, and up to which others help it. */
const TARGET = 11;
/** Load below which a PoP takes its demand back, by a fifth more in each epoch. */
const RETURN_BELOW = 9;
const RETURN_STEP = 1.2;
/** Minimum of `keep`. With 0, an overloaded PoP would soon report no load and take everything back. */
const LEAST_KEPT = 0.05;
/** Maximum number of helpers per row. Few of them keep clients near and caches warm. */
const HELPERS = 8;
/** Additional distance at which a helper gets half of the demand, ms. */
const HALF_DISTANCE_MS = 40;
/** Number of rounds in which demand is assigned. The rest stays with its PoP. */
const ROUNDS = 4;

/** The state that one epoch's table passes to the next. All maps are by PoP id. */
export interface OverflowState {
  readonly epoch: number;
  /** Part of its own demand that a PoP keeps, 0.05 … 1. */
  readonly keep: ReadonlyMap<string, number>;
  /** Load that a PoP takes over from others. */
  readonly received: ReadonlyMap<string, number>;
  /** `keep` and `received` at the time when the current loads were measured. */
  readonly measured: {
    readonly keep: ReadonlyMap<string, number>;
    readonly received: ReadonlyMap<string, number>;
  };
  /** Load of each unavailable PoP before it became unavailable. Other PoPs now have it. */
  readonly lost: ReadonlyMap<string, number>;
}

/** The part of the state that depends only on the measurements. `spreadOverflow` computes the rest. */
export type OverflowControl = Omit<OverflowState, 'received'>;

export interface OverflowPop {
  readonly id: string;
  readonly load: number;
  /** Whether it is healthy, reachable and not draining, so that it can help others. */
  readonly available: boolean;
}

/** The available PoPs for one site in one region. PoPs are indices. */
export interface OverflowRow {
  /** The unavailable PoP that would be first. Its demand is spread over `order`. */
  readonly lost?: number | undefined;
  /** Nearest first. */
  readonly order: Uint16Array;
  readonly distanceTo: (pop: number) => number;
}

/** Computes the next state. Within an epoch, only `lost` changes. */
export function nextControl(
  pops: readonly OverflowPop[],
  epoch: number,
  previous: OverflowState | undefined,
): OverflowControl {
  const isNewEpoch = !previous || epoch > previous.epoch;
  const keep = new Map<string, number>();
  const lost = new Map<string, number>();
  for (const { id, load, available } of pops) {
    const before = previous?.keep.get(id) ?? 1;
    let now = before;
    if (isNewEpoch) {
      if (load > SHED_ABOVE) now = Math.max(LEAST_KEPT, before * Math.sqrt(TARGET / load));
      else if (load < RETURN_BELOW) now = Math.min(1, before * RETURN_STEP);
    }
    keep.set(id, now);
    // Keep the first value: later reports no longer include the clients that were sent elsewhere.
    if (!available) lost.set(id, previous?.lost.get(id) ?? load);
  }
  const measured = (isNewEpoch ? previous : previous?.measured) ?? { keep: new Map(), received: new Map() };
  return {
    epoch: previous ? Math.max(epoch, previous.epoch) : epoch,
    keep,
    lost,
    measured: { keep: measured.keep, received: measured.received },
  };
}

type Share = [pop: number, share: number];

/** A PoP while overflow is being spread. */
interface Helper {
  readonly index: number;
  readonly id: string;
  readonly load: number;
  readonly kept: number;
  /** Number of rows in which it is the first PoP. */
  rows: number;
  /** Load that it can still take over. */
  room: number;
  /** Load that it should take over in this round, and the part of that for which it has room. */
  wanted: number;
  granted: number;
}

/** Demand of one row that needs other PoPs. Loads. */
interface Spill {
  readonly row: OverflowRow;
  readonly rowIndex: number;
  /** All of the row's demand. */
  readonly demand: number;
  /** The part that has no PoP yet. */
  left: number;
  readonly helpers: readonly { readonly pop: Helper; readonly nearness: number }[];
  readonly assigned: Map<Helper, number>;
}

/**
 * Spreads the demand of overloaded and unavailable PoPs over the next PoPs of their rows, up to the target load of
 * each. That of unavailable PoPs comes first and goes to the nearest PoPs that have room. The rest is spread by
 * distance and room. Returns a list of `[pop index, share]` for each row that does not use its first PoP alone. The
 * shares of a row add up to 1.
 */
export function spreadOverflow(
  pops: readonly OverflowPop[],
  rows: readonly OverflowRow[],
  control: OverflowControl,
): { shares: Map<number, Share[]>; received: Map<string, number> } {
  const shares = new Map<number, Share[]>();
  const received = new Map<string, number>();
  const helpers = pops.map((pop, index) => helperOf(pop, index, control));
  if (!rows.some((row) => row.lost !== undefined) && helpers.every(({ kept }) => kept === 1)) {
    return { shares, received };
  }
  const { orphans, spills } = spillsOf(helpers, rows, control);
  for (let rank = 0; rank < HELPERS; rank += 1) {
    assign(orphans, helpers, (spill) =>
      spill.helpers.slice(rank, rank + 1).map(({ pop }) => [pop, spill.left] as const),
    );
  }
  for (let round = 0; round < ROUNDS; round += 1) {
    assign(spills, helpers, (spill) => {
      const weighted = spill.helpers.map(({ pop, nearness }) => ({ pop, weight: nearness * pop.room }));
      const sum = weighted.reduce((total, { weight }) => total + weight, 0);
      return sum > 0 ? weighted.map(({ pop, weight }) => [pop, (spill.left * weight) / sum] as const) : [];
    });
  }
  for (const { row, rowIndex, demand, assigned } of [...orphans, ...spills]) {
    const list: Share[] = [];
    let away = 0;
    for (const [pop, load] of assigned) {
      list.push([pop.index, load / demand]);
      away += load / demand;
      received.set(pop.id, (received.get(pop.id) ?? 0) + load);
    }
    const rest = Math.max(0, 1 - away);
    const [first] = row.order;
    if (row.lost !== undefined) shares.set(rowIndex, withRest(list, rest, row.order));
    else if (list.length > 0 && first !== undefined) shares.set(rowIndex, [[first, rest], ...list]);
  }
  return { shares, received };
}

function helperOf(
  { id, load, available }: OverflowPop,
  index: number,
  { keep, measured }: OverflowControl,
): Helper {
  const kept = keep.get(id) ?? 1;
  const room = available && kept === 1 ? Math.max(0, TARGET - load + (measured.received.get(id) ?? 0)) : 0;
  return { index, id, load, kept, rows: 0, room, wanted: 0, granted: 1 };
}

/** The demand to spread: `orphans` is that of unavailable PoPs, `spills` that of overloaded ones. */
function spillsOf(
  pops: readonly Helper[],
  rows: readonly OverflowRow[],
  { lost, measured }: OverflowControl,
) {
  const firstOf = (row: OverflowRow) => {
    const first = row.lost ?? row.order[0];
    return first === undefined ? undefined : pops[first];
  };
  for (const row of rows) {
    const first = firstOf(row);
    if (first) first.rows += 1;
  }
  const orphans: Spill[] = [];
  const spills: Spill[] = [];
  for (const [rowIndex, row] of rows.entries()) {
    const first = firstOf(row);
    if (!first || row.order.length === 0) continue;
    const share = 1 / first.rows;
    if (row.lost !== undefined) {
      const demand = Math.max(1, lost.get(first.id) ?? 0) * share;
      const helpers = helpersOf(row, row.order, pops);
      orphans.push({ row, rowIndex, demand, left: demand, helpers, assigned: new Map() });
    } else if (first.kept < 1) {
      // The load was measured while the PoP kept only a part of its demand. Scale it back to all of it.
      const before = measured.keep.get(first.id) ?? 1;
      const demand = (Math.max(1, first.load) / before) * share;
      const helpers = helpersOf(row, row.order.subarray(1), pops);
      spills.push({ row, rowIndex, demand, left: demand * (1 - first.kept), helpers, assigned: new Map() });
    }
  }
  return { orphans, spills };
}

/** The nearest PoPs with room among `candidates`. */
function helpersOf(row: OverflowRow, candidates: Uint16Array, pops: readonly Helper[]): Spill['helpers'] {
  const helpers: { pop: Helper; nearness: number }[] = [];
  const [first = 0] = row.order;
  for (const index of candidates) {
    const pop = pops[index];
    if (!pop || pop.room <= 0) continue;
    const farther = Math.max(0, row.distanceTo(index) - row.distanceTo(first));
    helpers.push({ pop, nearness: HALF_DISTANCE_MS / (HALF_DISTANCE_MS + farther) });
    if (helpers.length === HELPERS) break;
  }
  return helpers;
}

/**
 * One round: `request` returns the load that each spill would like its helpers to take over. If a helper has too little
 * room, all spills get the same part of their request.
 */
function assign(
  spills: readonly Spill[],
  pops: readonly Helper[],
  request: (spill: Spill) => readonly (readonly [pop: Helper, load: number])[],
): void {
  for (const pop of pops) pop.wanted = 0;
  const requests = spills.flatMap((spill) => request(spill).map(([pop, load]) => ({ spill, pop, load })));
  for (const { pop, load } of requests) pop.wanted += load;
  for (const pop of pops) pop.granted = pop.wanted > pop.room ? pop.room / pop.wanted : 1;
  for (const { spill, pop, load } of requests) {
    const taken = load * pop.granted;
    if (taken <= 0) continue;
    spill.assigned.set(pop, (spill.assigned.get(pop) ?? 0) + taken);
    spill.left -= taken;
  }
  for (const pop of pops) pop.room = Math.max(0, pop.room - pop.wanted * pop.granted);
}

/** Spreads demand without room evenly over the nearest PoPs, so that none of them has to take all of it. */
function withRest(list: readonly Share[], rest: number, order: Uint16Array): Share[] {
  const shares = new Map(list);
  if (rest > 1e-9) {
    const nearest = order.subarray(0, HELPERS);
    for (const pop of nearest) shares.set(pop, (shares.get(pop) ?? 0) + rest / nearest.length);
  }
  return [...shares];
}

/**
 * Fills `turns` slots with PoPs by their shares, as evenly interleaved as possible (smooth weighted round robin). So
 * any sequence of responses is close to the shares.
 */
export function smoothSchedule(
  shares: readonly (readonly [pop: number, share: number])[],
  turns: number,
): Uint16Array {
  const total = shares.reduce((sum, [, share]) => sum + share, 0);
  const candidates = shares.map(([pop, share]) => ({ pop, share, credit: 0 }));
  const schedule = new Uint16Array(turns);
  for (let turn = 0; turn < turns; turn += 1) {
    let best: (typeof candidates)[number] | undefined;
    for (const one of candidates) {
      one.credit += one.share;
      if (!best || one.credit > best.credit) best = one;
    }
    if (!best) break;
    best.credit -= total;
    schedule[turn] = best.pop;
  }
  return schedule;
}
