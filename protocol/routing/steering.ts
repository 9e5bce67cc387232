import type { PopId, RegionId, SiteId } from '../core/ids.ts';
import { type Flow, type FlowShares, type Flows, flowKey, mergeFlows, scaled } from '../demand/flows.ts';
import { CLIENTS_LEAVE_MS } from './drains.ts';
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
  isWarm(handover: Handover): boolean;
}

export type RoutedCluster = Omit<RoutingInput, 'demand'>;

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
  #prepared: Flows = new Map();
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
    const ended = [...this.#measured].flatMap(([key, flow]) => (sums.has(key) ? [] : [scaled(flow, 0)]));
    const followed = mergeFlows([...this.#measured.values(), ...sums.values(), ...ended], follow);
    this.#measured = new Map(
      [...followed].filter(([key, { requests }]) => sums.has(key) || requests > FORGOTTEN),
    );
    return [...sums.values()];
  }

  /** Finds the upcoming shares and their handovers, and lets the expected demand count for which PoPs are warm. */
  look(cluster: RoutedCluster, { forecast, announced, leaving, isWarm }: Prospects, now: number): void {
    const present = announced.map((flow) => this.#measured.get(flowKey(flow)) ?? scaled(flow, 0));
    const earlier = announced.flatMap((flow) => this.#beforeEvents.get(flowKey(flow)) ?? []);
    this.#beforeEvents = mergeFlows([...present, ...earlier], Math.min);
    const withEvents = mergeFlows([...this.#beforeEvents.values(), ...announced]);
    const demand = mergeFlows([...this.#measured.values(), ...withEvents.values(), ...forecast], Math.max);
    const pops = cluster.pops.map((pop) =>
      pop.state === 'up' && leaving.has(pop.id) ? { ...pop, state: 'drain' as const } : pop,
    );
    const upcoming = RoutingTable.build({ ...cluster, pops, demand });
    const handovers = new Map<string, Handover>();
    /** The PoPs whose clients must not move yet. */
    const waiting = new Set<PopId | undefined>();
    for (const { id: site } of cluster.charter.sites) {
      for (const region of cluster.charter.regions) {
        const from = this.table.nearest({ site, region });
        for (const [to, share] of upcoming.sharesOf({ site, region })) {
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
    }
    this.handovers = handovers;
    this.upcoming = [...demand.values()].map(({ site, region }) => ({
      site,
      region,
      shares: upcoming.sharesOf({ site, region }),
    }));
    this.#prepared = mergeFlows(
      [...demand].flatMap(([key, flow]) =>
        waiting.has(this.table.nearest(flow)) ? (this.#prepared.get(key) ?? []) : flow,
      ),
    );
  }

  /** Replaces the table of DNS. */
  route(cluster: RoutedCluster): void {
    const demand = mergeFlows([...this.#measured.values(), ...this.#prepared.values()], Math.max);
    this.table = RoutingTable.build({ ...cluster, demand });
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
