import { loadOf, NO_TRAFFIC, scaled, type TrafficRate, totalOf } from '../demand/flows.ts';

// Divides demand over the capacities of the PoPs. Its input is what clients want, wherever they are served now, and not the
// load of each PoP. That input does not change when clients move, so the result needs no damping, and all DNS servers
// that know the same demand find the same shares.
//
// Europe sends 2,000 requests a second. Frankfurt, its nearest PoP, can serve 1,000 and is filled to three quarters, so its
// share is 37.5 %. The rest goes to the second nearest PoP, as far as that has room beside its own clients, and so on.
// The largest flows move first: the readers of a small site stay where they are while a live stream overflows.

/** Part of its capacity to which a PoP is filled. Clients follow a change only after the TTL, so it needs a reserve. */
export const FILL = 0.75;
/** Maximum number of PoPs for one flow. Few of them keep clients near and caches warm. */
const CANDIDATES = 16;
const NEGLIGIBLE = 1e-9;

/** The demand of one flow, and the PoPs that may serve it. PoPs are indices. */
export interface ShareRequest {
  readonly demand: TrafficRate;
  /** The available PoPs, nearest first. */
  readonly pops: Uint16Array;
  /** Whether a nearer PoP is unavailable. Such clients get only the room that a PoP's own ones leave. */
  readonly isDisplaced: boolean;
}

interface Division extends ShareRequest {
  readonly shares: Map<number, number>;
  left: number;
}

/** Returns the share of each PoP for each request. They add up to 1, unless a request has no PoP. */
export function divide(
  requests: readonly ShareRequest[],
  capacities: readonly TrafficRate[],
): ReadonlyMap<number, number>[] {
  const rooms = capacities.map((capacity) => scaled(capacity, FILL));
  const all = requests.map((request): Division => ({ ...request, shares: new Map(), left: 1 }));
  let open = all;
  for (let round = 0; round < CANDIDATES && open.length > 0; round += 1) {
    for (const [pop, asking] of Map.groupBy(
      open,
      ({ pops, isDisplaced }) => pops[round - Number(isDisplaced)],
    )) {
      if (pop === undefined) continue;
      const room = rooms[pop]!;
      const wishes = asking.map(({ demand, left }) => scaled(demand, left));
      const wanted = totalOf(wishes);
      const granted = loadOf(wanted, room) > 1 ? rationed(wishes, room) : undefined;
      for (const [at, division] of asking.entries())
        assign(division, pop, (granted?.[at] ?? 1) * division.left);
      rooms[pop] = granted
        ? NO_TRAFFIC
        : { requests: room.requests - wanted.requests, bytes: room.bytes - wanted.bytes };
    }
    open = open.filter(({ left }) => left > NEGLIGIBLE);
  }
  for (const division of open) overfill(division, capacities);
  return all.map(({ shares }) => shares);
}

/** Returns the part of each wish that fits, if the largest ones are cut to one level (max-min fairness). */
function rationed(wishes: readonly TrafficRate[], room: TrafficRate): number[] {
  const loads = wishes.map((wish) => loadOf(wish, room));
  const partsAt = (level: number) => loads.map((load) => (load > level ? level / load : 1));
  let level = 0;
  for (let step = 1 / 2; step > NEGLIGIBLE; step /= 2) {
    const total = totalOf(partsAt(level + step).map((part, at) => scaled(wishes[at]!, part)));
    if (loadOf(total, room) <= 1) level += step;
  }
  return partsAt(level);
}

function assign(division: Division, pop: number, share: number): void {
  if (!(share > 0)) return;
  division.shares.set(pop, (division.shares.get(pop) ?? 0) + share);
  division.left -= share;
}

/** Spreads demand for which no PoP has room, so that the loads of its PoPs rise alike. */
function overfill(division: Division, capacities: readonly TrafficRate[]): void {
  const { demand, left, shares, isDisplaced } = division;
  // If no other PoP had any room, they would only swap their clients.
  const pops = [...division.pops.subarray(0, shares.size > 1 || isDisplaced ? CANDIDATES : 1)];
  const weights = pops.map((pop) => 1 / Math.max(NEGLIGIBLE, loadOf(demand, capacities[pop]!)));
  const sum = weights.reduce((all, weight) => all + weight, 0);
  for (const [at, pop] of pops.entries()) assign(division, pop, (left * weights[at]!) / sum);
}
