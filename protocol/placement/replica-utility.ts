import { BoundedMap } from '../core/bounded-map.ts';
import type { Key16, PopId, ResourceKey, SiteId } from '../core/ids.ts';
import { hash32 } from '../core/math/rendezvous.ts';
import type { Replica } from '../core/replica.ts';
import { fileOfHead, isSizeOfHead, sliceOf } from '../core/slices.ts';
import type { Scheme } from '../demand/announcement.ts';
import { isFamily } from '../demand/publication.ts';
import type { Summary } from '../demand/summary.ts';
import type { Observation } from '../demand/window.ts';
import { isShadowKey } from '../sites/shadow-rules.ts';
import { type AvoidedMiss, avoidedMiss, type FirstUse } from './avoided-miss.ts';
import { EvictionUtility } from './eviction-utility.ts';
import { accountOf, Families, type FamilyScope, type NewFile } from './families.ts';
import { FetchTimes } from './fetch-times.ts';
import type { Obstacle } from './forecast-credit.ts';
import type { FileUse } from './location-messages.ts';
import { type FetchSource, fetchMs, sourceOfMiss } from './miss-cost.ts';
import { RATES, type RateSums, weightsOf } from './rate-weights.ts';
import { ReplicaWarming, type WarmOrder } from './replica-warming.ts';
import {
  FILM_STARTS,
  type PartKind,
  REPLICATION_KINDS,
  type ReplicationCounts,
  type ReplicationKind,
  type ReplicationOutcome,
  type UnusedReplica,
} from './replication-accounts.ts';
import type { ResourceNumbers } from './resource-numbers.ts';
import { SizeGuesses } from './size-guesses.ts';
import {
  type PeerHoldings,
  type SitePolicy,
  type StoredReplicas,
  TrackedResources,
} from './tracked-resources.ts';
import {
  REPLICA_SHARE_MAX,
  type ReplicationExplanation,
  type ReplicationOrder,
  type Utility,
} from './utility.ts';
import { restoreSnapshot, takeSnapshot, type UtilitySnapshot } from './utility-snapshot.ts';

/** Summaries carry the sums of `RateWeights` as integers, in thousandths. */
const MILLI = 1000;
const HEADS_MAX = 16_384;

/** A request to replicate a resource to this PoP. */
export interface ReplicationRequest {
  readonly key16: Key16;
  readonly kind: ReplicationKind;
  readonly size: number;
  /** Expected uses per MiB, in thousandths. The greatest value is replicated first. */
  readonly value: number;
  /** Set if content named the resource. */
  readonly part?: Part;
  /** Set if an index listed the resource. */
  readonly file?: NewFile;
}

/** A resource that a page or a stream refers to. */
export interface Part {
  readonly kind: PartKind;
  readonly key: ResourceKey;
  readonly key16: Key16;
  readonly site: SiteId;
  /** Whether the fetch must bypass the parent, because its URL may be personal. */
  readonly isLocal: boolean;
  /** The request headers by which the client that will request the part selects a variant. */
  readonly fields: Replica['headers'];
  /** The other headers of that client which the request repeats. */
  readonly clientHeaders?: Replica['clientHeaders'];
  /** The proactive replica that names the part, if no client has requested that. */
  readonly page?: Key16 | undefined;
}

/** The parts of a resource's utility: expected requests × latency saved ÷ bytes. */
export interface UtilityExplanation {
  readonly requestsPerHour: number;
  readonly savedMs: number;
  readonly bytes: number;
  /** Latency that a stored byte saves, ms per second. */
  readonly utility: number;
  readonly lastEvicted: number | undefined;
  /** Expected time of a miss from the origin and from the nearest PoP that stores the resource, and which one wins. */
  readonly miss: {
    readonly originMs: number;
    readonly peerMs: number | undefined;
    readonly source: FetchSource['kind'];
  };
  /** Why the resource is not in place, although the forecast expects requests here. */
  readonly obstacle: Obstacle | undefined;
  /** Undefined if the replica was stored for a client's request. */
  readonly copy: ReplicationExplanation | undefined;
}

/** Demand for a resource that is expected at this PoP. */
export interface Forecast {
  readonly key16: Key16;
  readonly site: SiteId;
  readonly size: number;
  /** Requests per second. */
  readonly rate: number;
}

/** Demand that `reporter` announced or that it expects from a burst. */
export interface ReportedDemand {
  readonly key16: Key16;
  /** 0 if unknown. */
  readonly size: number;
  readonly reporter: PopId;
  /** Requests that are expected at this PoP. */
  readonly requests: number;
}

/** A file for which demand was announced. */
export interface AnnouncedFile extends ReportedDemand {
  /** When demand begins, ms. */
  readonly start: number;
  readonly schemes?: readonly Scheme[] | undefined;
  /** Whether an announced playlist names it. */
  readonly isPart?: boolean;
  /** Set if only so many bytes from its start are wanted. */
  readonly bytes?: number | undefined;
  /** Whether some of `bytes` are not stored. */
  readonly lacksSlices?: boolean;
}

/** A file that comes next in a request sequence of `reporter`, with the measured chance that the client requests it. */
export interface SequenceFile extends Omit<ReportedDemand, 'requests'> {
  readonly site: SiteId;
  readonly chance: number;
}

/** Requests for one resource in a batch. */
interface Requests {
  readonly site: SiteId;
  size: number;
  count: number;
  /** Number of requests that a refresh would help: all but those for which the origin sent a personal response. */
  shared: number;
  readonly clients: Set<number>;
  /** Of the first request; see `Observation.askedOrigin`. */
  readonly askedOrigin: boolean;
}

/** The expected time and size of a miss. The edge and the puller measure them, and choose their sources by them. */
export interface Estimates {
  readonly fetchTimes: FetchTimes;
  readonly sizeGuesses: SizeGuesses;
}

export const newEstimates = (): Estimates => ({
  fetchTimes: new FetchTimes(),
  sizeGuesses: new SizeGuesses(),
});

const UNRESTRICTED: SitePolicy = { isTarget: () => true, prefetches: () => true, originPriceOf: () => 0 };

/** Counts demand, and decides which resources this PoP replicates. Times are demand time, ms. */
export class ReplicaUtility {
  readonly fetchTimes: FetchTimes;
  readonly sizeGuesses: SizeGuesses;
  readonly eviction: EvictionUtility;
  readonly warming: ReplicaWarming;
  /** Whether an earlier run has left its counts. */
  isRestored = false;
  readonly families = new Families();
  /** Called for each replica that has been stored or revalidated. */
  onStored: (replica: Replica) => void = () => undefined;
  /** Called when a sliced file for which the forecast expects requests has got a new version. */
  onNewVersion: (key16: Key16) => void = () => undefined;
  /** Called now and then while the forecast expects requests for a stored resource, which may have expired since its last one. */
  onAnticipated: (key16: Key16) => void = () => undefined;
  readonly #self: PopId;
  readonly #tracked: TrackedResources;
  readonly #numbers: ResourceNumbers;
  readonly #utility: Utility;
  readonly #reported = new Set<number>();
  readonly #sums = new Map<PopId, RateSums>();
  /** The content of the heads that were stored last, for the files with an extent. */
  readonly #heads = new BoundedMap<Key16, string>(HEADS_MAX);
  #announced = new Map<Key16, AnnouncedFile>();
  #forecast: { readonly forecasts: readonly Forecast[]; readonly horizonMs: number } | undefined;

  constructor(
    self: PopId,
    stored: StoredReplicas,
    peers: PeerHoldings,
    resources: number,
    policy = UNRESTRICTED,
    estimates = newEstimates(),
  ) {
    this.fetchTimes = estimates.fetchTimes;
    this.sizeGuesses = estimates.sizeGuesses;
    this.#self = self;
    this.#tracked = new TrackedResources(self, stored, peers, resources, policy, estimates.fetchTimes);
    this.#numbers = this.#tracked.numbers;
    this.#utility = this.#tracked.utility;
    this.eviction = new EvictionUtility(this.#tracked);
    this.warming = new ReplicaWarming(this.#tracked);
  }

  /** Sums for this PoP's next summary, which show how well each rate predicted requests. */
  get rateSums(): readonly number[] {
    const { actual, predicted } = this.#utility.weights.sums;
    return [...actual, ...predicted].map((sum) => Math.round(sum * MILLI));
  }

  /** Number of resources whose requests are counted in detail. */
  get tracked(): number {
    return this.#numbers.size;
  }

  /** Outcome of the proactive replicas, by kind. */
  get copies(): readonly (ReplicationOutcome & ReplicationCounts & { readonly kind: ReplicationKind })[] {
    const { copies, forecastCredit } = this.#utility;
    return REPLICATION_KINDS.map((kind) => ({
      kind,
      ...copies.outcomeOf(kind),
      ...copies.countsOf(kind),
      ...(kind === 'forecast' && { trust: forecastCredit.overall }),
    }));
  }

  /** See `RateWeights.ofForecast`. */
  get forecastWeight(): number {
    return this.#utility.weights.ofForecast;
  }

  /** In off-peak hours, proactive replicas need a lower chance of use. */
  setOffPeak(isOffPeak: boolean): void {
    this.#utility.isOffPeak = isOffPeak;
  }

  /** Counts requests of clients at this PoP. Returns the co-requested files to replicate. */
  request(requests: readonly Observation[]): ReplicationRequest[] {
    const now = (requests.at(-1)?.at ?? 0) / 1000;
    this.eviction.counted();
    // Busy PoPs receive many requests for few resources, so each resource and client is handled once.
    const resources = new Map<Key16, Requests>();
    for (const { key16, site, size, clientPrefix, shareable, askedOrigin = false, count = 1 } of requests) {
      const known = resources.get(key16) ?? {
        site,
        size: 0,
        count: 0,
        shared: 0,
        clients: new Set(),
        askedOrigin,
      };
      resources.set(key16, known);
      known.size = Math.max(known.size, size);
      known.count += count;
      if (shareable || !askedOrigin) known.shared += count;
      // A private response must not become a co-requested file, because other clients cannot use it.
      if (shareable) known.clients.add(clientPrefix);
    }
    // Order no file that this batch requests. Its replica would come too late, but the request would count as its use.
    const isAhead = ({ resource }: ReplicationOrder) =>
      !resources.has(this.#numbers.keyOf(resource) as Key16);
    return [...resources].flatMap(([key16, { site, size, count, shared, clients, askedOrigin }]) => {
      const resource = this.#tracked.use(key16, size, site);
      // A proactive replica counts as used only if it saved a client the wait for the origin.
      if (askedOrigin && !this.#tracked.ordered.has(key16)) this.#utility.copies.evicted(resource);
      const [soleClient = 0] = count === 1 && !this.#utility.counts.has(resource) ? clients : [];
      this.#tracked.soleClients[resource] = soleClient;
      this.#utility.count(resource, now, count);
      this.eviction.read(key16);
      this.families.requested(key16, now);
      this.#tracked.lastRequests.add(resource, now, shared);
      const coRequested = (client: number) =>
        this.#utility
          .visit(resource, client, now)
          .filter((order) => isAhead(order) && this.#mayPrefetch(order));
      return [...clients].flatMap((client) => this.#order(coRequested(client), now));
    });
  }

  /** Counts the requests at other PoPs of this location for files that this one keeps. */
  requestedAtSibling(uses: readonly FileUse[], now: number): void {
    for (const { key16, site, size, requests } of uses) {
      const resource = this.#tracked.use(key16, size, site);
      if (requests > 0) this.#utility.count(resource, now / 1000, requests);
    }
  }

  /** Adds the summary of a PoP. Its resources become candidates for `replicateReported`. */
  fold(summary: Summary, pops: number): void {
    const { pop, resources, coRequested, rateSums } = summary;
    const now = summary.to / 1000;
    const bit = hash32(pop);
    const numbers = resources.map(({ key16, size, site }) => this.#tracked.use(key16, size, site));
    const counts = resources.map(({ regions }) => regions.reduce((sum, { count }) => sum + count, 0));
    this.#tracked.cluster.pops = pops;
    this.#tracked.cluster.add(
      bit,
      numbers.map((resource, i) => [resource, counts[i] ?? 0] as const),
      now,
      summary.tail.requests,
    );
    this.#tracked.cluster.sightings.add(
      resources.map(({ kind, size, depth = 0, clients }, i) => ({
        resource: numbers[i] ?? 0,
        requests: counts[i] ?? 0,
        kind,
        depth: isSizeOfHead(size) ? 0 : depth,
        clients,
      })),
      now,
    );
    if (rateSums.length === 2 * RATES) {
      const sums = Float64Array.from(rateSums, (sum) => sum / MILLI);
      this.#sums.set(pop, { actual: sums.subarray(0, RATES), predicted: sums.subarray(RATES) });
    }
    if (pop === this.#self) {
      // Update the weights only once per epoch, because medians over many PoPs are expensive. `request` has already
      // counted this PoP's visits.
      this.#utility.weights.replace(weightsOf([...this.#sums.values()]));
      // End the protection of new responses here too: a PoP without clients counts no requests, but still stores
      // responses for the clients of its peers.
      this.eviction.counted();
      return;
    }
    numbers.forEach((resource, i) => {
      this.#tracked.cluster.coRequested.addVisits(resource, counts[i]);
      this.#tracked.lastRequests.add(resource, now, counts[i] ?? 0, now - summary.from / 1000);
    });
    for (const [leader, follower, visits] of coRequested)
      this.#tracked.cluster.coRequested.add(bit, numbers[leader] ?? 0, numbers[follower] ?? 0, visits);
    for (const resource of this.#utility.reported(this.#targeted(numbers), now)) this.#reported.add(resource);
  }

  /** Number of resources from summaries that wait for `replicateReported`. */
  get reported(): number {
    return this.#reported.size;
  }

  /** Decides on the next `count` resources that clients of other PoPs request. Returns those to replicate. */
  replicateReported(count: number, now: number): ReplicationRequest[] {
    const resources = [...this.#reported].slice(0, count);
    for (const resource of resources) this.#reported.delete(resource);
    return this.#replicateForDemand(resources, now / 1000);
  }

  /** Replaces the forecast on which the PoPs agreed: requests per second that are expected here. */
  expect(forecasts: readonly Forecast[], horizonMs: number, now: number): ReplicationRequest[] {
    this.#forecast = { forecasts, horizonMs };
    const rates = forecasts
      .filter(({ key16 }) => !isFamily(key16))
      .map(({ key16, site, size, rate }) => [this.#tracked.useForecast(key16, size, site), rate] as const);
    for (const resource of this.#utility.setForecasts(rates, horizonMs / 1000, now / 1000)) {
      const key16 = this.#numbers.keyOf(resource);
      if (key16 !== undefined && this.#tracked.stored.has(key16)) this.onAnticipated(key16);
    }
    this.families.expect(forecasts.filter(({ key16 }) => isFamily(key16)));
    const resources = rates.map(([resource]) => resource);
    const targeted = new Set(this.#targeted(resources));
    for (const resource of resources)
      if (!targeted.has(resource) && !this.#tracked.isStored(resource))
        this.#utility.forecastCredit.blocked(resource, 'not-a-target');
    return [...this.published('all', now), ...this.#replicateForDemand(resources, now / 1000)];
  }

  /** Returns the request for the slices of a new version, if the forecast justifies it. */
  complete(key16: Key16, now: number): ReplicationRequest[] {
    const resource = this.#numbers.find(key16);
    return resource === undefined ? [] : this.#replicateForDemand([resource], now / 1000);
  }

  /** The forecasts that have ended without their file in place, by the reason. */
  get unmet(): ReadonlyMap<Obstacle, number> {
    return this.#utility.forecastCredit.unmet;
  }

  /** Estimates the demand for the new files in `families`. Returns those to replicate now. */
  published(scope: FamilyScope, nowMs: number): ReplicationRequest[] {
    const now = nowMs / 1000;
    for (const key16 of scope === 'all' ? this.families.expire(now) : []) {
      const resource = this.#numbers.find(key16);
      if (resource !== undefined) this.#utility.outdated(resource);
    }
    const rateOf = (key16: Key16) => {
      const resource = this.#numbers.find(key16);
      return resource === undefined ? 0 : this.#utility.expected(resource, now);
    };
    return this.families.estimate(scope, now, rateOf).flatMap((borrowed) => {
      const { file, isNegligible } = borrowed;
      // Do not start tracking a negligible file, or thousands of them would displace the counts of requested files.
      const resource = isNegligible
        ? this.#numbers.find(file.key16)
        : this.#tracked.use(file.key16, file.size, file.site);
      if (resource === undefined || !this.#tracked.policy.isTarget(file.site)) return [];
      const order = this.#utility.published(resource, accountOf(file.family), borrowed);
      if (!order) return [];
      this.families.ordered(file.key16, now);
      return this.#order([order], now).map((request) => ({ ...request, file }));
    });
  }

  /** Replaces all announcements. Returns the resources to replicate now. */
  announce(announced: readonly AnnouncedFile[], now: number): ReplicationRequest[] {
    this.#announced = new Map(announced.map((file) => [file.key16, file]));
    // Skip a file whose start has arrived, or its missing rest would have it ordered again and again.
    const { stored } = this.#tracked;
    const wanted = announced.filter(
      ({ key16, bytes, lacksSlices }) =>
        !bytes || !stored.has(key16) || (lacksSlices && bytes <= REPLICA_SHARE_MAX * stored.budgetBytes),
    );
    const demand = wanted.map(({ key16, size, reporter, requests, start, isPart }) => ({
      resource: this.#tracked.use(key16, size),
      reporter: isPart ? FILM_STARTS : hash32(reporter),
      requests,
      start: start / 1000,
    }));
    return this.#order(this.#utility.announce(demand, now / 1000), now / 1000);
  }

  /** The unused replicas for which requests are announced, or forecast within the horizon, with their number. */
  get awaited(): ReadonlyMap<Key16, number> {
    const { forecasts = [], horizonMs = 0 } = this.#forecast ?? {};
    // Include announced files without an order: the PoP that took the announcement fetched its playlist without one.
    const isUnrequested = (key16: Key16) => !this.#utility.counts.has(this.#numbers.find(key16) ?? -1);
    const expected = [
      ...forecasts
        .filter(({ key16 }) => this.isUnusedReplica(key16))
        .map(({ key16, rate }) => ({ key16, requests: (rate * horizonMs) / 1000 })),
      ...[...this.#announced.values()].filter(
        ({ key16, isPart }) => !isPart && (this.isUnusedReplica(key16) || isUnrequested(key16)),
      ),
    ];
    return new Map(
      expected.filter(({ requests }) => requests >= 1).map(({ key16, requests }) => [key16, requests]),
    );
  }

  /** Counts a burst that another PoP reports. Returns what to replicate. */
  burst({ key16, size, reporter, requests }: ReportedDemand, now: number): ReplicationRequest[] {
    const order = this.#utility.burst(this.#tracked.use(key16, size), hash32(reporter), requests, now / 1000);
    return order ? this.#order([order], now / 1000) : [];
  }

  /** Notes that a resource has begun to rise at another PoP. Returns what to replicate. */
  rising({ key16, size, reporter }: Omit<ReportedDemand, 'requests'>, now: number): ReplicationRequest[] {
    const order = this.#utility.rising(this.#tracked.use(key16, size), hash32(reporter), now / 1000);
    return order ? this.#order([order], now / 1000) : [];
  }

  /** Returns what has begun to rise at this PoP since the last call. */
  takeRisen(): Key16[] {
    return this.#utility.trends.takeRisen().flatMap((resource) => this.#numbers.keyOf(resource) ?? []);
  }

  /** Whether a client of any PoP is expected to request the resource within `periodMs`. */
  isExpectedWithin(key16: Key16, periodMs: number, now: number): boolean {
    const resource = this.#numbers.find(key16);
    if (resource === undefined) return false;
    const periodS = periodMs / 1000;
    return (
      this.#utility.isWorthRefreshing(resource, periodS, now / 1000) ||
      this.#tracked.lastRequests.recursWithin(resource, periodS, now / 1000)
    );
  }

  /** Returns what to prefetch because content that a client has received, or is expected to, refers to `part`. */
  part(part: Part, now: number): ReplicationRequest[] {
    const { key16, kind, site } = part;
    const resource = this.#tracked.use(key16, 0, site);
    const page = part.page && this.#numbers.find(part.page);
    const order =
      page === undefined
        ? this.#utility.part(resource, kind, hash32(site))
        : this.#utility.partOf(resource, page);
    return this.#order(order ? [order] : [], now / 1000).map((request) => ({ ...request, part }));
  }

  /** Returns what to replicate because a client follows a request sequence. */
  inSequence({ key16, site, size, reporter, chance }: SequenceFile, now: number): ReplicationRequest[] {
    const order = this.#utility.inSequence(this.#tracked.use(key16, size, site), hash32(reporter), chance);
    return order ? this.#order([order], now / 1000) : [];
  }

  /** Returns the request for a warming order that is due, unless the resource is already being replicated. */
  warm({ key16, kind, chance, size }: WarmOrder, now: number): ReplicationRequest | undefined {
    const resource = this.#numbers.find(key16);
    if (resource === undefined) return undefined;
    const [request] = this.#order([{ resource, kind, reporter: 0, chance }], now / 1000);
    return request && { ...request, size };
  }

  /** Whether a replica of the resource was ordered and has not arrived yet. */
  isOrdered(key16: Key16): boolean {
    return this.#tracked.ordered.has(key16);
  }

  /** Whether the resource was replicated, and no request for it has been counted yet. */
  isUnusedReplica(key16: Key16): boolean {
    const resource = this.#numbers.find(key16);
    return resource !== undefined && this.#utility.copies.get(resource) !== undefined;
  }

  /** Returns a replica for which no request has been counted yet, and the miss that its first use replaces. */
  firstUse(
    key16: Key16,
    use: FirstUse,
    now: number,
  ): { replica: UnusedReplica; miss: AvoidedMiss } | undefined {
    const resource = this.#numbers.find(key16);
    if (resource === undefined) return undefined;
    const replica = this.#utility.copies.get(resource);
    return replica && { replica, miss: avoidedMiss(this.#tracked, resource, use, now / 1000) };
  }

  /** Expected time to the first byte if the resource were not stored here, ms. */
  missMs(key16: Key16, site: SiteId): number {
    const resource = this.#numbers.find(key16);
    const peer = resource === undefined ? undefined : this.#tracked.nearestPeer(resource);
    const size = resource === undefined ? 0 : (this.#tracked.sizes[resource] ?? 0);
    return sourceOfMiss(peer, this.#tracked.originOf(site), size).firstByteMs;
  }

  /** Whether a replication of this kind has something to fetch for a stored resource. */
  isUnfinished(key16: Key16, kind: ReplicationKind): boolean {
    return kind === 'forecast'
      ? this.#tracked.isUnready(key16)
      : kind === 'announcement' && this.isPartial(key16);
  }

  /** See `TrackedResources.isPartial`. */
  isPartial(key16: Key16): boolean {
    return this.#tracked.isPartial(key16);
  }

  /**
   * Returns how many bytes are replicated from the start of a sliced file. Demand at an edge has the size of the head,
   * because slices have their own. Demand from a log has the size of the response.
   */
  extentOf({ key16, kind, part, file, size }: ReplicationRequest): number {
    const ofStart = kind === 'announcement' && this.#announced.get(key16)?.bytes;
    const ofForecast = kind === 'forecast' && this.#tracked.extents.get(this.#numbers.find(key16) ?? -1);
    const bytes = ofStart || ofForecast;
    if (bytes) return Math.min(bytes, this.extentMax);
    return kind === 'announcement' || part || file ? this.extentMax : size;
  }

  /** The most that is replicated of one file, bytes. */
  get extentMax(): number {
    return Math.floor(REPLICA_SHARE_MAX * this.#tracked.stored.budgetBytes);
  }

  /** Records that an ordered replica was stored. `copiedBytes` includes the slices that were replicated with a head. */
  copied(key16: Key16, size: number, now: number, copiedBytes = size): void {
    this.#tracked.ordered.delete(key16);
    const resource = this.#numbers.find(key16);
    if (resource === undefined) return;
    this.#tracked.sizes[resource] = Math.max(this.#tracked.sizes[resource] ?? 0, size);
    this.#utility.arrived(resource, now / 1000, copiedBytes);
    this.#placed(resource);
  }

  /** Records that a replication has stored nothing new. */
  notReplicated(key16: Key16, why?: Obstacle | 'left-to-client'): void {
    this.#tracked.ordered.delete(key16);
    const resource = this.#numbers.find(key16);
    if (resource === undefined) return;
    this.#utility.copies.cancelled(resource);
    if (why === 'left-to-client') this.#placed(resource);
    else if (why) this.#utility.forecastCredit.blocked(resource, why);
  }

  /** The eviction of a slice does not reach the claim of its file, so that has had its turn once it is in place. */
  #placed(resource: number): void {
    const { forecastCredit } = this.#utility;
    forecastCredit.blocked(resource, undefined);
    if (this.#tracked.extents.has(resource)) forecastCredit.spent(resource);
  }

  /** Returns the state to keep across restarts. See `takeSnapshot`. */
  save(now: number): Generator<undefined, UtilitySnapshot> {
    return takeSnapshot(this.#tracked, now / 1000);
  }

  /** Continues from a snapshot. Throws `STORE_CORRUPT` and changes nothing if it is damaged. */
  restore(saved: unknown): void {
    const { unused } = restoreSnapshot(this.#tracked, saved);
    this.isRestored = true;
    for (const { resource } of unused)
      if (!this.#tracked.isStored(resource)) this.#utility.copies.evicted(resource);
  }

  /** Cancels all open replication orders. */
  cancelOrders(): void {
    for (const key16 of this.#tracked.ordered) this.notReplicated(key16);
  }

  /** Returns the factors of a resource's utility, or undefined if it is not tracked. */
  explain(key16: Key16, now: number): UtilityExplanation | undefined {
    const resource = this.#numbers.find(key16);
    if (resource === undefined) return undefined;
    const copy = this.#utility.explainReplication(resource, now / 1000);
    const bytes = this.#tracked.sizes[resource] ?? 0;
    const origin = this.#tracked.originOf(this.#tracked.sites[resource]);
    const peer = this.#tracked.nearestPeer(resource);
    return {
      requestsPerHour: 3_600 * this.#utility.expected(resource, now / 1000),
      savedMs: this.#utility.savedMs(resource),
      bytes,
      miss: {
        originMs: fetchMs(origin, bytes),
        peerMs: peer && fetchMs(peer, bytes),
        source: sourceOfMiss(peer, origin, bytes).kind,
      },
      utility: this.#utility.savedPerByte(resource, now / 1000),
      lastEvicted: this.eviction.lastEvicted,
      obstacle: this.#utility.forecastCredit.obstacleOf(resource),
      copy: copy.refusal === 'stored' ? undefined : copy,
    };
  }

  stored(replica: Replica, now: number): void {
    const { key, key16, size, site, status } = replica;
    // A shadow entry never has demand, so once it is tracked it has no utility, and is evicted first.
    if (isShadowKey(key)) {
      this.#tracked.use(key16, size, site);
      return;
    }
    if (status < 300 && !sliceOf(key)) this.sizeGuesses.record(key, fileOfHead(replica)?.size ?? size);
    this.eviction.stored(replica, now);
    this.onStored(replica);
    const resource = this.#numbers.find(key16) ?? -1;
    if (!this.#tracked.extents.has(resource) || this.#heads.get(key16) === replica.content) return;
    this.#heads.set(key16, replica.content);
    this.#utility.forecastCredit.spent(resource, false);
    this.onNewVersion(key16);
  }

  /** Returns the resources of the sites for which this PoP is a target. */
  #targeted(resources: readonly number[]): number[] {
    const sites = new Set(resources.map((resource) => this.#tracked.sites[resource]));
    for (const site of sites)
      if (site !== undefined && !this.#tracked.policy.isTarget(site)) sites.delete(site);
    return resources.filter((resource) => sites.has(this.#tracked.sites[resource]));
  }

  /** Places the orders one by one, because each counts against the limits of the next. */
  #replicateForDemand(resources: readonly number[], now: number): ReplicationRequest[] {
    return this.#targeted(resources).flatMap((resource) => {
      const order = this.#utility.demandElsewhere(resource, now);
      return order && !this.#isLeftToWarming(order, now) ? this.#order([order], now) : [];
    });
  }

  #isLeftToWarming({ resource, kind }: ReplicationOrder, now: number): boolean {
    const key16 = this.#numbers.keyOf(resource);
    if (key16 !== undefined && this.warming.queued.has(key16)) return true;
    // Let a forecast order even after a purge: warming knows only recent requests, and some sites purge all day.
    if (kind === 'forecast') return false;
    return (
      this.warming.isJustPurged(this.#tracked.sites[resource], 1000 * now) &&
      !this.#tracked.nearestPeer(resource)
    );
  }

  #order(orders: readonly ReplicationOrder[], now: number): ReplicationRequest[] {
    return orders.flatMap((order) => {
      const { resource, kind, chance } = order;
      const key16 = this.#numbers.keyOf(resource);
      // Order a resource only once, even if two PoPs have announced it.
      if (key16 === undefined || this.#tracked.ordered.has(key16)) return [];
      this.#tracked.ordered.add(key16);
      this.#utility.copied(order, now);
      const size = this.#tracked.sizes[resource] ?? 0;
      return [{ key16, kind, size, value: Math.ceil((MILLI * chance * 2 ** 20) / (size + 1)) }];
    });
  }

  #mayPrefetch({ resource }: ReplicationOrder): boolean {
    const site = this.#tracked.sites[resource];
    return site === undefined || this.#tracked.policy.prefetches(site);
  }

  /** See `Utility.setBack`. */
  setBack(now: number): void {
    this.#utility.setBack(now / 1000);
    this.#tracked.lastRequests.setBack(now / 1000);
  }
}
