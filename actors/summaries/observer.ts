import type { Key16, PopId } from '../../protocol/core/ids.ts';
import type { DemandClock } from '../../protocol/core/ports/clock.ts';
import type { Gossip, GossipVerdict } from '../../protocol/core/ports/gossip.ts';
import type { Metrics } from '../../protocol/core/ports/metrics.ts';
import { declareLimit, type Limit } from '../../protocol/core/ports/metrics.ts';
import type { Peers } from '../../protocol/core/ports/peers.ts';
import { COUNTED_PER_SECOND } from '../../protocol/demand/sampler.ts';
import {
  type Capacities,
  fitSummary,
  SUMMARY_TOPIC,
  type Summary,
  summaryBytesMax,
  validateSummary,
} from '../../protocol/demand/summary.ts';
import { DemandWindow, type Observation } from '../../protocol/demand/window.ts';
import type { ActorContext, Behavior, CreateBehavior } from '../kernel/actor.ts';
import { publish, subscribe } from '../kernel/gossip.ts';

/** Maximum number of buffered observations. With a flush every 100 ms, this allows 650,000 requests per second. */
const CAPACITY = 65_536;

/**
 * Collects the requests that the HTTP edge and the log feeds report, until the observer takes them. One message per
 * request would cost more than serving the request.
 */
export class ObservationBuffer {
  /** Called when the buffer stops being empty. Set by the observer. */
  onWaiting: () => void = () => undefined;
  readonly #metrics: Metrics;
  /** The position in `#waiting` of the last observation that `merge` has added for each resource. */
  readonly #positions = new Map<Key16, number>();
  #waiting: Observation[] = [];

  constructor(metrics: Metrics) {
    this.#metrics = metrics;
  }

  /** Adds an observation. Returns false if the buffer is full; `observations_dropped_total` counts these losses. */
  push(observation: Observation): boolean {
    if (this.#waiting.length >= CAPACITY) {
      this.#metrics.count('observations_dropped_total');
      return false;
    }
    if (this.#waiting.push(observation) === 1) this.onWaiting();
    return true;
  }

  /** Like `push`, but if the last request for the resource differs only in its time, raises the count of that one. */
  merge(observation: Observation): void {
    const position = this.#positions.get(observation.key16) ?? this.#waiting.length;
    const last = this.#waiting[position];
    if (last && areAlike(last, observation))
      this.#waiting[position] = { ...last, count: (last.count ?? 1) + (observation.count ?? 1) };
    else if (this.push(observation)) this.#positions.set(observation.key16, this.#waiting.length - 1);
  }

  take(): readonly Observation[] {
    if (this.#waiting.length === 0) return [];
    const taken = this.#waiting;
    this.#waiting = [];
    this.#positions.clear();
    return taken;
  }
}

const areAlike = (a: Observation, b: Observation): boolean =>
  a.clientPrefix === b.clientPrefix &&
  a.region === b.region &&
  a.bytes === b.bytes &&
  a.size === b.size &&
  a.shareable === b.shareable;

/** The observer has no public messages, only timers. */
type Message = { readonly type: 'flush' } | { readonly type: 'epoch' };

export interface ObserverDeps {
  readonly observations: ObservationBuffer;
  readonly gossip: Gossip;
  readonly peers: Peers;
  readonly demand: DemandClock;
  readonly epochMs: number;
  /** Sequence number of the first window. Must exceed all that this PoP has sent before. */
  readonly sequence: number;
  capacities(): Capacities;
  /** How well each rate of demand predicted requests; see `Summary.rateSums`. */
  rateSums(): readonly number[];
  /** Called with each batch of local requests. */
  seen(batch: readonly Observation[]): void;
  /** Called with each accepted summary, including those of this PoP. */
  shared(summary: Summary): void;
  /** Called after this PoP's summary has been published. */
  closed(epoch: number): void;
}

/** Longest wait of an observation, ms. Without requests, no timer runs. */
const FLUSH_MS = 100;

/** Summarizes local requests once per epoch, and exchanges summaries with the other PoPs. */
export const createObserver =
  (deps: ObserverDeps): CreateBehavior<Message> =>
  (context) =>
    new Observer(deps, context);

class Observer implements Behavior<Message> {
  readonly #deps: ObserverDeps;
  readonly #context: ActorContext<Message>;
  readonly #window: DemandWindow;
  readonly #limits: Readonly<Record<'hits' | 'summary', Limit>>;
  /** Hits in this window. */
  #hits = 0;
  /** Start of this window, monotonic ms. */
  #openedAt: number;
  /** The newest accepted window of each PoP, because gossip can repeat and reorder messages. */
  readonly #newest = new Map<PopId, { sequence: number; to: number }>();

  constructor(deps: ObserverDeps, context: ActorContext<Message>) {
    this.#deps = deps;
    this.#context = context;
    this.#window = new DemandWindow(deps.peers.self, deps.demand.now(), deps.sequence);
    this.#openedAt = context.clock.monotonic();
    this.#limits = {
      hits: declareLimit(context.metrics, 'demand.hits', { max: COUNTED_PER_SECOND }),
      summary: declareLimit(context.metrics, 'demand.summary', { max: summaryBytesMax(1) }),
    };
    subscribe(context, deps.gossip, SUMMARY_TOPIC, (author, summary) => this.#received(author, summary));
    deps.observations.onWaiting = () => context.schedule(FLUSH_MS, { type: 'flush' });
    deps.observations.onWaiting();
    this.#scheduleEpoch();
  }

  receive(message: Message): void | Promise<void> {
    switch (message.type) {
      case 'flush':
        this.#flush();
        return;
      case 'epoch':
        this.#scheduleEpoch();
        return this.#close();
    }
  }

  release(): void {
    this.#deps.observations.onWaiting = () => undefined;
  }

  /** All PoPs end their windows at the same multiples of the epoch, as far as their clocks agree. */
  #scheduleEpoch(): void {
    const { epochMs } = this.#deps;
    const left = epochMs - (this.#context.clock.now() % epochMs);
    // Skip an epoch end that is very near, or a timer that fired slightly early would fire again for the same epoch.
    this.#context.schedule(left < epochMs / 10 ? left + epochMs : left, { type: 'epoch' });
  }

  #flush(): void {
    const batch = this.#deps.observations.take();
    if (batch.length === 0) return;
    for (const observation of batch) this.#window.observe(observation);
    for (const { isCold, count = 1 } of batch) if (isCold === false) this.#hits += count;
    this.#deps.seen(batch);
  }

  async #close(): Promise<void> {
    const epoch = Math.round(this.#context.clock.now() / this.#deps.epochMs);
    this.#flush();
    const { demand, gossip, peers, capacities, rateSums } = this.#deps;
    const closedAt = this.#context.clock.monotonic();
    this.#window.followClock(demand.now(), demand.speed * (closedAt - this.#openedAt));
    this.#openedAt = closedAt;
    const summary = this.#window.close(demand.now(), capacities(), rateSums());
    this.#deps.shared(summary);
    const message = fitSummary(summary, peers.connected().length + 1);
    const omitted = summary.resources.length - message.resources.length;
    if (omitted > 0) this.#limits.summary.reject(omitted);
    else this.#limits.summary.record(SUMMARY_TOPIC.message.encode(message).length);
    this.#limits.hits.record(
      Math.min(COUNTED_PER_SECOND, Math.round((1_000 * this.#hits) / this.#deps.epochMs)),
    );
    this.#hits = 0;
    await publish(this.#context, gossip, SUMMARY_TOPIC, message);
    this.#deps.closed(epoch);
  }

  #received(author: PopId, summary: Summary): GossipVerdict {
    const { demand } = this.#deps;
    const broken = validateSummary(summary, author, this.#newest.get(author), demand.now(), demand.speed);
    // A late or early summary suggests a wrong clock rather than an attack, so its sender is not penalized.
    if (broken) {
      const isInvalid = broken === 'WIRE_ORIGIN' || broken === 'WIRE_SCHEMA';
      return { verdict: isInvalid ? 'reject' : 'ignore', code: broken };
    }
    this.#newest.set(author, { sequence: summary.sequence, to: summary.to });
    this.#deps.shared(summary);
    return { verdict: 'accept' };
  }
}
