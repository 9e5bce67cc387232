import { seededRandom } from '../../../protocol/core/ports/random.ts';
import { STORED_HEAD_BYTES } from '../../../protocol/core/slices.ts';
import { clientBit } from '../../../protocol/demand/summary.ts';
import { ClusterDemand } from '../../../protocol/placement/cluster-demand.ts';
import { leastUtility } from '../../../protocol/placement/least-utility.ts';
import { weightsOf } from '../../../protocol/placement/rate-weights.ts';
import type { Sighting } from '../../../protocol/placement/sightings.ts';
import { Utility } from '../../../protocol/placement/utility.ts';
import type { Disruption } from './disruptions.ts';
import type { EvictionOrder } from './eviction-order.ts';
import { Foresight, WITHOUT_FORECASTS } from './foresight.ts';
import { DaemonLimits } from './limits.ts';
import { partsOf } from './parts.ts';
import { Refreshes } from './refreshes.ts';
import type { Contribution, Policy, Replay } from './replay.ts';
import { ReplayedSequences } from './sequences.ts';
import { depthOfResource, isSlice, isSlicedFile } from './slices.ts';
import { warmAfterPurge, warmNewPop } from './warming.ts';

/** Default time between two exchanges of summaries, s. */
const EPOCH_S = 30;
/** Time in which a browser finds the parts of a page that has arrived, ms. */
const PARSE_MS = 20;
/** Mean time until the other PoPs know that a resource rises, and its name, s. */
const REPORT_S = 0.8;
/** Number of the only site. Parts are trusted by site, and 0 would mean none. */
const SITE = 1;

/** The policy of the daemon. All PoPs receive the same summaries, so the replayed ones share one `ClusterDemand`. */
export class PresagePolicy implements Policy {
  readonly name: string;
  readonly upstream = 'peers';
  readonly isPresage = true;
  readonly pops: Utility[] = [];
  readonly #limits: DaemonLimits[] = [];
  /** Whether the current request for a file is in the sample. Those for slices always are. */
  #isCounted = true;
  #cluster: ClusterDemand | undefined;
  /** Requests of this epoch at each PoP, by resource. */
  readonly #requests: Map<number, Sighting>[] = [];
  /** One for each PoP, if responses expire. */
  readonly #refreshes: Refreshes[] = [];
  /** For each PoP, creates the state of a new one in its place. */
  readonly #createUtility: (() => Utility)[] = [];
  #parts: ReadonlyMap<number, ReadonlySet<number>> | undefined;
  /** Reports of rising resources that are on their way, oldest first. */
  readonly #rising: { readonly resource: number; readonly reporter: number; readonly at: number }[] = [];
  #epochEnd = 0;
  readonly #hasForecasts: boolean;
  #foresight: Foresight | undefined;
  #sequences: ReplayedSequences | undefined;

  constructor({ hasForecasts = true } = {}) {
    this.name = hasForecasts ? 'presage' : WITHOUT_FORECASTS;
    this.#hasForecasts = hasForecasts;
  }

  contributions(): Contribution[] {
    return this.#foresight?.contributions() ?? [];
  }

  createOrder(pop: number, replay: Replay): EvictionOrder {
    const { trace, options } = replay;
    const capacity = trace.sizes.length;
    const random = seededRandom(pop + 1);
    this.#cluster ??= new ClusterDemand(capacity);
    this.#cluster.pops = trace.pops;
    const cluster = this.#cluster;
    const createUtility = () =>
      new Utility({
        pop,
        capacity,
        cluster,
        surroundings: {
          isStored: (resource) => replay.has(pop, resource),
          // Give a head its stored size, by which `Sightings` tells a film from a live segment.
          sizeOf: (resource) =>
            isSlicedFile(trace, resource) ? STORED_HEAD_BYTES : (trace.sizes[resource] ?? 0),
          nearestPeer: (resource) => replay.sources.nearestPeer(pop, resource),
          originOf: () => replay.sources.origin(pop),
          storage: options.storage,
          randomStored: () => {
            const stored = replay.stored(pop);
            const resource = stored[Math.floor(random.float() * stored.length)];
            return resource !== undefined && limits.isTracked(resource) ? resource : undefined;
          },
        },
      });
    this.#createUtility.push(createUtility);
    this.pops.push(createUtility());
    this.#requests.push(new Map());
    if (options.lifetimeS) this.#refreshes.push(new Refreshes(pop, options.lifetimeS, capacity));
    const limits = new DaemonLimits(replay, (resource) => {
      this.pops[pop]!.forget(resource);
      if (!this.#limits.some((other) => other.isTracked(resource))) cluster.forget(resource);
    });
    this.#limits.push(limits);
    const utilityOf = (resource: number) => {
      const { sources, now } = replay;
      const utility = this.pops[pop]!;
      return limits.isTracked(resource)
        ? utility.utility(resource, now)
        : utility.savedPerByteOf(
            limits.entryOf(resource),
            sources.nearestPeer(pop, resource),
            sources.origin(pop),
          );
    };
    const storedAt = new Float64Array(capacity);
    return {
      stored: (resource) => {
        storedAt[resource] = replay.now;
        limits.stored(resource);
      },
      used: (resource) => limits.used(resource),
      victim: (stored) => leastUtility(stored, random, utilityOf),
      evicted: (resource) => this.pops[pop]!.evicted(resource, storedAt[resource] ?? 0, replay.now),
      cleared: () => undefined,
    };
  }

  emptied(kind: Disruption['kind'], pop: number, lost: readonly number[], replay: Replay): void {
    const peers = this.pops.filter((_, other) => other !== pop);
    if (kind === 'new-pop') this.pops[pop] = this.#createUtility[pop]!();
    const utility = this.pops[pop]!;
    if (kind === 'purge') for (const resource of lost) utility.purged(resource, replay.now);
    if (replay.options.warms === false) return;
    if (kind === 'purge') warmAfterPurge(replay, pop, utility, lost);
    else warmNewPop(replay, pop, utility, peers);
  }

  advance(now: number, replay: Replay): void {
    for (const [pop, refreshes] of this.#refreshes.entries()) refreshes.advance(replay, this.pops[pop]!);
    this.#followTrends(replay);
    if (now < this.#epochEnd) return;
    const { epochS = EPOCH_S } = replay.options;
    this.#foresight ??= new Foresight(replay, this.pops, this.#refreshes, epochS, this.#hasForecasts);
    const epochs = 1 + Math.floor((now - this.#epochEnd) / epochS);
    this.#epochEnd = epochS * (1 + Math.floor(now / epochS));
    const changed = new Set<number>();
    this.#requests.forEach((requests, pop) => {
      const others = this.#refreshes.filter((_, other) => other !== pop);
      const sightings = this.#limits[pop]!.listed([...requests.values()], epochs);
      const counts = sightings.map((one) => [one.resource, one.requests] as const);
      for (const [resource, count] of counts) {
        changed.add(resource);
        for (const limits of this.#limits) limits.track(resource);
        if (isSlice(replay.trace, resource)) continue;
        for (const refreshes of others) refreshes.add(resource, now, count, epochS);
      }
      this.#cluster?.add(pop, counts, now);
      this.#cluster?.sightings.add(sightings, now);
      requests.clear();
    });
    const weights = weightsOf(this.pops.map((utility) => utility.weights.sums));
    this.pops.forEach((utility, pop) => {
      utility.weights.replace(weights);
      for (const resource of utility.reported([...changed], now))
        replay.carryOut(pop, utility, utility.demandElsewhere(resource, now));
    });
  }

  /** Counts the request first, so that the new response is not the one with the lowest utility. */
  requested(index: number, replay: Replay): void {
    const { trace, now } = replay;
    const resource = trace.resource[index] ?? 0;
    const pop = trace.pop[index] ?? 0;
    this.#prefetch(pop, trace.referrer?.[index] ?? -1, resource, replay);
    this.#sequences ??= new ReplayedSequences(replay, this.pops);
    this.#sequences.requested(pop, trace.client[index] ?? 0, resource);
    const isCold = !replay.has(pop, resource) || this.pops[pop]!.copies.get(resource) !== undefined;
    const isOfFile = !isSlice(trace, resource);
    const count = isCold || !isOfFile ? 1 : this.#limits[pop]!.weighHit();
    if (isOfFile) this.#isCounted = count > 0;
    this.#foresight?.requested(resource, pop);
    if (count === 0) return;
    this.#limits[pop]!.track(resource);
    if (isOfFile) this.#refreshes[pop]?.add(resource, now, count);
    const { requests = 0, clients = [0, 0] } = this.#requests[pop]?.get(resource) ?? {};
    const [low, high] = clientBit(trace.client[index] ?? 0);
    this.#requests[pop]?.set(resource, {
      resource,
      requests: requests + count,
      kind: trace.kinds?.[resource] ?? 0,
      depth: depthOfResource(trace, resource),
      clients: [clients[0] | low, clients[1] | high],
    });
    this.pops[pop]?.count(resource, now, count);
  }

  served(index: number, replay: Replay): void {
    const { trace, now } = replay;
    const resource = trace.resource[index] ?? 0;
    if (!this.#isCounted && !isSlice(trace, resource)) return;
    const pop = trace.pop[index] ?? 0;
    const utility = this.pops[pop]!;
    for (const order of utility.visit(resource, trace.client[index] ?? 0, now))
      replay.carryOut(pop, utility, order);
    for (const risen of utility.trends.takeRisen())
      this.#rising.push({ resource: risen, reporter: pop, at: now + REPORT_S });
  }

  #followTrends(replay: Replay): void {
    for (let next = this.#rising[0]; next && next.at <= replay.now; next = this.#rising[0]) {
      this.#rising.shift();
      const { resource, reporter } = next;
      this.pops.forEach((utility, pop) => {
        // Reporters are numbered from 1.
        if (pop !== reporter)
          replay.carryOut(pop, utility, utility.rising(resource, reporter + 1, replay.now));
      });
    }
  }

  /**
   * Replicates the parts of a page when the first of them is requested. The daemon starts as it sends the page, and is
   * thus ahead of the browser by a round trip and the time of parsing, less its own work.
   */
  #prefetch(pop: number, page: number, requested: number, replay: Replay): void {
    const { trace, options, now } = replay;
    this.#parts ??= partsOf(trace);
    const parts = this.#parts.get(page);
    if (!parts?.has(requested)) return;
    const utility = this.pops[pop]!;
    const neededSince = now - (options.clientMs + PARSE_MS - (options.workMs ?? 0)) / 1000;
    for (const part of parts) replay.carryOut(pop, utility, utility.part(part, 'parts', SITE), neededSince);
  }
}
