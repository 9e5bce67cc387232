import type { PopId, RegionId, SiteId } from '../core/ids.ts';
import {
  type Flow,
  type FlowShares,
  type Flows,
  flowKey,
  mergeFlows,
  NO_TRAFFIC,
  rateBy,
  scaled,
  totalOf,
} from '../demand/flows.ts';
import { CLIENTS_LEAVE_MS } from './drains.ts';
import { Rankings } from './rankings.ts';
import { type RoutingInput, RoutingTable } from './table.ts';

// Warm first, then steer. There are two tables. DNS answers from one. The other, the *upcoming* one, has the demand of the
// next minutes and lacks the PoPs that are about to be drained. Replication follows the upcoming one.
//
// The agreed forecast expects twice Frankfurt's capacity at 18:00. A quarter of an hour earlier, the upcoming table gives
// Paris a share. That is a *handover*: Paris copies Frankfurt's popular files, and reports that it is warm. Only then
// does the forecast count for the table of DNS, so clients move before the peak, and find their files.
//
// - Measured demand and failures count immediately, without copies or a quorum.
// - Measured demand rises at once and falls slowly, so shares do not follow every dip.
// - Nothing moves the clients of a site that our DNS does not steer, except a drain. So only a drain hands them over.
// - Peaks at different times are not added up. Five sites that each fill a third of a PoP in turn fill a third of it.

/** A measurement within these ratios of the known demand changes nothing. Below, the demand falls by `FALL` at most. */
const STEADY = { from: 0.9, to: 1.05 };
const FALL = 0.95;
/** Requests per second below which a flow that is no longer measured is forgotten. */
const FORGOTTEN = 0.001;
/** Time for which clients may still come after a PoP has lost its share, real ms. */
const LINGER_MS = 4 * CLIENTS_LEAVE_MS;
/** Longest wait of DNS for a handover, real ms. */
export const HANDOVER_MS = 300_000;

/** The clients that `to` is to take over from `from`: for each site, the greatest share of a region. */
export interface Handover {
  readonly from: PopId;
  readonly to: PopId;
  readonly sites: Map<SiteId, number>;
  /** Monotonic ms. */
  readonly since: number;
}

/** What is about to happen. */
export interface Prospects {
  readonly forecast: readonly Flow[];
  readonly announced: readonly Flow[];
  readonly leaving: ReadonlySet<PopId>;
  /** The sites whose clients follow our DNS. */
  readonly steered: ReadonlySet<SiteId>;
  isWarm(handover: Handover): boolean;
}

export type RoutedCluster = Omit<RoutingInput, 'demand'>;

/** The agreed forecast, and the demand during announced events. */
type Expected = Readonly<Record<'forecast' | 'events', Flows>>;

const follow = (known: number, measured: number): number =>
  measured > STEADY.to * known ? measured : measured < STEADY.from * known ? FALL * known : known;

/** Turns measured and expected demand into routing tables. Times are monotonic ms. */
export class Steering {
  table = RoutingTable.empty();
  handovers: ReadonlyMap<string, Handover> = new Map();
  /** The upcoming shares of the flows that have demand. */
  upcoming: readonly FlowShares[] = [];
  #measured: Flows = new Map();
  /** For each announced flow, its least measurement since then. A later one may include the event itself. */
  #beforeEvents: Flows = new Map();
  /** The expected demand for which the PoPs are warm. */
  #prepared: Expected = { forecast: new Map(), events: new Map() };
  #rankings: Rankings | undefined;
  /** When each PoP last had a share of a flow. */
  readonly #servedAt = new Map<string, number>();

  /** Takes the latest measurements of the PoPs, at regular intervals. Returns their sum. */
  measure(
    pops: readonly { readonly id: PopId; readonly region: RegionId; readonly flows: readonly Flow[] }[],
    now: number,
  ): Flow[] {
    for (const [key, at] of this.#servedAt) if (at + LINGER_MS < now) this.#servedAt.delete(key);
    const sums = mergeFlows(
      pops.flatMap(({ id, region, flows }) => flows.flatMap((flow) => this.#steered(flow, id, region, now))),
    );
    const followed = this.#combined(this.#measured, sums, follow);
    this.#measured = new Map(
      [...followed].filter(([key, { requests }]) => sums.has(key) || requests > FORGOTTEN),
    );
    return [...sums.values()];
  }

  /** Replaces the table of DNS after a change of the charter or of the PoPs, other than of their capacities. */
  rank(cluster: RoutedCluster): void {
    this.#rankings = Rankings.of(cluster.charter, cluster.pops);
    this.#route(cluster);
  }

  /** Finds the upcoming shares and their handovers. DNS gets the measured demand, and the expected one for which PoPs are warm. */
  look(
    cluster: RoutedCluster,
    { forecast, announced, leaving, steered, isWarm }: Prospects,
    now: number,
  ): void {
    const present = announced.map((flow) => this.#measured.get(flowKey(flow)) ?? scaled(flow, 0));
    const earlier = announced.flatMap((flow) => this.#beforeEvents.get(flowKey(flow)) ?? []);
    this.#beforeEvents = mergeFlows([...present, ...earlier], Math.min);
    const expected = {
      forecast: mergeFlows(forecast, Math.max),
      events: mergeFlows([...this.#beforeEvents.values(), ...announced]),
    };
    const demand = this.#demandWith(expected);
    const pops = cluster.pops.map((pop) =>
      pop.state === 'up' && leaving.has(pop.id) ? { ...pop, state: 'drain' as const } : pop,
    );
    const upcoming = RoutingTable.build(
      { ...cluster, pops, demand },
      leaving.size > 0 ? undefined : this.#rankings,
    );
    const sharesOf = (flow: Pick<Flow, 'site' | 'region'>): FlowShares['shares'] => {
      if (steered.has(flow.site)) return upcoming.sharesOf(flow);
      const nearest = upcoming.nearest(flow);
      return nearest === undefined ? [] : [[nearest, 1]];
    };
    const { sites, regions } = cluster.charter;
    // Only a drain moves clients that have no demand now.
    const moving =
      leaving.size > 0
        ? sites.flatMap(({ id }) => regions.map((region) => ({ site: id, region })))
        : demand.values();
    const handovers = new Map<string, Handover>();
    /** The PoPs whose clients must not move yet. */
    const waiting = new Set<PopId | undefined>();
    for (const { site, region } of moving) {
      const from = this.table.nearest({ site, region });
      for (const [to, share] of sharesOf({ site, region })) {
        if (from === undefined || to === from) continue;
        const handover = handovers.get(from + to) ?? {
          from,
          to,
          sites: new Map(),
          since: this.handovers.get(from + to)?.since ?? now,
        };
        handover.sites.set(site, Math.max(share, handover.sites.get(site) ?? 0));
        handovers.set(from + to, handover);
        if (!isWarm(handover) && now < handover.since + HANDOVER_MS) waiting.add(from);
      }
    }
    this.handovers = handovers;
    this.upcoming = [...demand.values()].map(({ site, region }) => ({
      site,
      region,
      shares: sharesOf({ site, region }),
    }));
    const prepared = (kind: keyof Expected): Flows =>
      mergeFlows(
        [...expected[kind]].flatMap(([key, flow]) =>
          waiting.has(this.table.nearest(flow)) ? (this.#prepared[kind].get(key) ?? []) : flow,
        ),
      );
    this.#prepared = { forecast: prepared('forecast'), events: prepared('events') };
    this.#route(cluster);
  }

  #route(cluster: RoutedCluster): void {
    this.table = RoutingTable.build({ ...cluster, demand: this.#demandWith(this.#prepared) }, this.#rankings);
  }

  #demandWith({ forecast, events }: Expected): Flows {
    const present = new Map([...this.#measured].filter(([key]) => forecast.has(key)));
    const foreseen = this.#combined(forecast, present, Math.max);
    return mergeFlows([...this.#measured.values(), ...foreseen.values(), ...events.values()], Math.max);
  }

  /**
   * Combines the demand of an `other` time with the `present` one, for each flow and for the total of each nearest PoP.
   * Where the flows exceed that total, their surplus over the present shrinks until they fit.
   */
  #combined(other: Flows, present: Flows, combine: (other: number, present: number) => number): Flows {
    const rows = [...new Map([...other, ...present])].map(([key, flow]) => {
      const [before, now] = [other.get(key) ?? NO_TRAFFIC, present.get(key) ?? NO_TRAFFIC];
      return { key, flow, before, now, alone: rateBy((unit) => combine(before[unit], now[unit])) };
    });
    const combined = new Map<string, Flow>();
    for (const group of Map.groupBy(rows, ({ flow }) => this.table.nearest(flow)).values()) {
      const sum = (column: 'before' | 'now' | 'alone') => totalOf(group.map((row) => row[column]));
      const total = { before: sum('before'), now: sum('now'), alone: sum('alone') };
      const kept = rateBy((unit) => {
        const room = Math.max(0, combine(total.before[unit], total.now[unit]) - total.now[unit]);
        const surplus = total.alone[unit] - total.now[unit];
        return surplus > room ? room / surplus : 1;
      });
      for (const { key, flow, now, alone } of group)
        combined.set(key, {
          ...flow,
          ...rateBy((unit) => now[unit] + kept[unit] * (alone[unit] - now[unit])),
        });
    }
    return combined;
  }

  /**
   * Returns the flow as DNS sees it. Clients that it has not sent to a PoP, such as those of a distant resolver, count for
   * the PoP's own region. So a faulty PoP cannot scatter the clients of others by inventing demand.
   */
  #steered(flow: Flow, pop: PopId, home: RegionId, now: number): Flow[] {
    const shares = this.table.sharesOf(flow);
    if (shares.length === 0) return [];
    const key = `${pop} ${flowKey(flow)}`;
    if (shares.some(([id]) => id === pop)) this.#servedAt.set(key, now);
    return [this.#servedAt.has(key) ? flow : { ...flow, region: home }];
  }
}
