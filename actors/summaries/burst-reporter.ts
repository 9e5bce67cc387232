import type { BurstDetector } from '../../forecasting/signals/bursts.ts';
import { BoundedMap } from '../../protocol/core/bounded-map.ts';
import { isInFuture } from '../../protocol/core/clock-steps.ts';
import type { Key16, RegionId } from '../../protocol/core/ids.ts';
import type { Gossip } from '../../protocol/core/ports/gossip.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import type { World } from '../../protocol/core/ports/world.ts';
import type { Replica } from '../../protocol/core/replica.ts';
import type { Observation } from '../../protocol/demand/window.ts';
import type { ReportedDemand } from '../../protocol/placement/replica-utility.ts';
import { BURST_TOPIC, type BurstReport } from '../../protocol/replication/burst-report.ts';
import type { ActorContext, Behavior, CreateBehavior } from '../kernel/actor.ts';
import { publish } from '../kernel/gossip.ts';

export interface BurstReporterMessage {
  readonly type: 'seen';
  readonly batch: readonly Observation[];
}

/** Public messages, and the private ones that only the actor itself can send. */
type Message = BurstReporterMessage | { readonly type: 'second' };

export interface BurstReporterDeps extends Pick<World, 'demand' | 'events'> {
  readonly bursts: BurstDetector;
  readonly gossip: Gossip;
  readonly peers: Peers;
  /** Returns a valid stored replica of a resource. */
  held(key16: Key16): Replica | undefined;
  /** Called with each burst that another PoP reports. */
  burst(burst: ReportedDemand): void;
  /** See `ReplicaUtility.takeRisen`. */
  takeRisen(): Key16[];
  /** Called with each resource that has begun to rise at another PoP. */
  rising(rising: Omit<ReportedDemand, 'requests'>): void;
}

const SECOND_MS = 1_000;
/** Maximum number of (resource, region) pairs counted per second. Further pairs are ignored. */
const PAIRS_MAX = 50_000;
/** Interval at which an ongoing burst is reported again, ms, because a PoP may have joined since. */
const REPEAT_MS = 10_000;
const REPORTED_MAX = 4_096;
/** A burst is expected to continue at its current rate for this many seconds. */
const EXPECTED_SECONDS = 60;

interface Hot {
  readonly key16: Key16;
  readonly region: RegionId;
  count: number;
}

/** Reacts between epochs: counts requests per second, and exchanges reports of bursts and trends with other PoPs. */
export const createBurstReporter =
  (deps: BurstReporterDeps): CreateBehavior<Message> =>
  (context) =>
    new BurstReporter(deps, context);

class BurstReporter implements Behavior<Message> {
  readonly #deps: BurstReporterDeps;
  readonly #context: ActorContext<Message>;
  readonly #reportedAt = new BoundedMap<Key16, number>(REPORTED_MAX);
  #countedAt: number;
  #hot = new Map<string, Hot>();

  constructor(deps: BurstReporterDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    this.#countedAt = deps.demand.now();
    deps.gossip.subscribe(BURST_TOPIC, (reporter, reports) => {
      const pops = deps.peers.connected().length + 1;
      for (const { key16, size, expected } of reports) {
        if (expected > 0) deps.burst({ key16, size, reporter, requests: expected / pops });
        else deps.rising({ key16, size, reporter });
      }
      return { verdict: 'accept' };
    });
    context.every(SECOND_MS, { type: 'second' });
  }

  receive(message: Message): void | Promise<void> {
    switch (message.type) {
      case 'seen':
        for (const { key16, region, shareable, query, count = 1 } of message.batch)
          if (shareable && query !== true) this.#count(key16, region, count);
        return;
      case 'second':
        return this.#second();
    }
  }

  #count(key16: Key16, region: RegionId, count: number): void {
    const id = key16 + region;
    const hot = this.#hot.get(id);
    if (hot) hot.count += count;
    else if (this.#hot.size < PAIRS_MAX) this.#hot.set(id, { key16, region, count });
  }

  async #second(): Promise<void> {
    const now = this.#context.clock.monotonic();
    // Rates use demand time. Only the interval between reports uses real time.
    const since = this.#countedAt;
    const at = this.#deps.demand.now();
    this.#countedAt = at;
    const hot = this.#hot;
    this.#hot = new Map();
    if (isInFuture(since, at)) return this.#deps.bursts.reset();
    const reports: BurstReport[] = [];
    for (const [id, { key16, region, count }] of hot) {
      const turn = this.#deps.bursts.step(id, at, count, undefined, at - since);
      if (turn !== 'rise' && !this.#deps.bursts.active(id)) continue;
      if (now - (this.#reportedAt.get(key16) ?? Number.NEGATIVE_INFINITY) < REPEAT_MS) continue;
      const replica = this.#deps.held(key16);
      // Peers could not replicate the resource yet, so the report waits until it is stored.
      if (!replica) continue;
      this.#reportedAt.set(key16, now);
      reports.push({ key16, size: replica.size, expected: count * EXPECTED_SECONDS });
      this.#deps.events.emit('rising', { key16, region, count, reporter: this.#deps.peers.self });
    }
    for (const key16 of this.#deps.takeRisen()) {
      const replica = this.#deps.held(key16);
      if (replica) reports.push({ key16, size: replica.size, expected: 0 });
    }
    if (reports.length === 0) return;
    await publish(this.#context, this.#deps.gossip, BURST_TOPIC, reports);
  }
}
