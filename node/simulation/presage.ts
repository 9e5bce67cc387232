import { ClusterDemand } from '../../protocol/placement/cluster-demand.ts';
import { leastWorth } from '../../protocol/placement/least-worth.ts';
import { peerSource, type Source } from '../../protocol/placement/miss-cost.ts';
import { weightsOf } from '../../protocol/placement/rate-weights.ts';
import { Worth } from '../../protocol/placement/worth.ts';
import { seededRandom } from '../../protocol/ports/random.ts';
import type { EvictionOrder } from './eviction-order.ts';
import type { Policy, Replay } from './replay.ts';

/** Time between two exchanges of summaries, s. */
const EPOCH_S = 30;

/** The policy of the daemon. All PoPs receive the same summaries, so the replayed ones share one `ClusterDemand`. */
export class PresagePolicy implements Policy {
  readonly name = 'presage';
  readonly usesPeers = true;
  readonly pops: Worth[] = [];
  #cluster: ClusterDemand | undefined;
  /** Requests of this epoch at each PoP, by resource. */
  readonly #requests: Map<number, number>[] = [];
  #epochEnd = 0;

  createOrder(pop: number, replay: Replay): EvictionOrder {
    const { trace, options } = replay;
    const capacity = trace.sizes.length;
    const random = seededRandom(pop + 1);
    const origin: Source = {
      kind: 'origin',
      firstByteMs: options.originMs,
      roundTripMs: 0,
      byteMs: 1000 / options.fetchRate,
      price: options.originPrice ?? 0,
    };
    this.#cluster ??= new ClusterDemand(capacity);
    this.#cluster.pops = trace.pops;
    const worth = new Worth({
      pop,
      capacity,
      cluster: this.#cluster,
      surroundings: {
        isStored: (resource) => replay.has(pop, resource),
        sizeOf: (resource) => trace.sizes[resource] ?? 0,
        nearestPeer: (resource) => {
          const roundTripMs = replay.peerMs(pop, resource);
          return roundTripMs === undefined ? undefined : peerSource(roundTripMs, origin.byteMs);
        },
        originOf: () => origin,
        storage: options.storage,
        randomStored: () => {
          const stored = replay.stored(pop);
          return stored[Math.floor(random.float() * stored.length)];
        },
      },
    });
    this.pops.push(worth);
    this.#requests.push(new Map());
    const storedAt = new Float64Array(capacity);
    return {
      stored: (resource) => {
        storedAt[resource] = replay.now;
      },
      used: () => undefined,
      victim: (stored) => leastWorth(stored, random, (resource) => worth.worth(resource, replay.now)),
      evicted: (resource) => worth.evicted(resource, storedAt[resource] ?? 0, replay.now),
    };
  }

  advance(now: number, replay: Replay): void {
    if (now < this.#epochEnd) return;
    this.#epochEnd = now + EPOCH_S;
    const changed = new Set<number>();
    this.#requests.forEach((requests, pop) => {
      for (const resource of requests.keys()) changed.add(resource);
      this.#cluster?.add(pop, [...requests], now);
      requests.clear();
    });
    const weights = weightsOf(this.pops.map((worth) => worth.weights.sums));
    this.pops.forEach((worth, pop) => {
      worth.weights.replace(weights);
      for (const resource of changed) {
        const order = worth.demandElsewhere(resource, now);
        if (!order) continue;
        replay.copy(pop, resource);
        worth.copied(order, now);
      }
    });
  }

  /** Counts the request first, so that the new response is not the one with the least worth. */
  requested(index: number, { trace, now }: Replay): void {
    const resource = trace.resource[index] ?? 0;
    const pop = trace.pop[index] ?? 0;
    const requests = this.#requests[pop];
    requests?.set(resource, (requests.get(resource) ?? 0) + 1);
    this.pops[pop]?.count(resource, now);
  }

  served(index: number, replay: Replay): void {
    const { trace, now } = replay;
    const resource = trace.resource[index] ?? 0;
    const pop = trace.pop[index] ?? 0;
    for (const order of this.pops[pop]?.visit(resource, trace.client[index] ?? 0, now) ?? []) {
      replay.copy(pop, order.resource);
      this.pops[pop]?.copied(order, now);
    }
  }
}
