import { BoundedMap } from '../core/bounded-map.ts';
import type { EntrySummary } from '../core/ports/entries.ts';
import { VISIT_S, Visits } from '../demand/visits.ts';
import type { ClusterDemand } from './cluster-demand.ts';
import { countAt, DecayingCounts, rateOf, SPEEDS } from './decaying-counts.ts';
import { type Borrowed, FRESH_S } from './families.ts';
import { ForecastCredit, type Obstacle, OPEN_HORIZONS } from './forecast-credit.ts';
import { costMs, type FetchSource, fetchMs, isNear, priceOf, sourceOfMiss } from './miss-cost.ts';
import { RATES, RateWeights } from './rate-weights.ts';
import {
  isWarming,
  type PartKind,
  ReplicationAccounts,
  type ReplicationKind,
  type WarmKind,
} from './replication-accounts.ts';
import { Retention } from './retention.ts';
import { Trends } from './trends.ts';
import { USE_HALF_LIFE_MS } from './use-count.ts';
import { UseForecast } from './use-forecast.ts';
import { PurgeHistory, WARM_AHEAD_S, WARM_SHARE } from './warming.ts';

// Utility decides what a PoP evicts, and its factors decide what the PoP replicates ahead of demand. LRU knows neither
// what a miss costs nor what clients request at other PoPs. So resources are ranked by
//
//   utility = expected requests per second × latency saved per request ÷ bytes
//
// Two files have the same size and demand. A peer 5 ms away stores the first, while only an origin 200 ms away has the
// second. The first is evicted first, because its miss is cheap. The expected requests combine the counts of this PoP,
// those of the others and the agreed forecast, with weights that are learned from actual requests. Where
// the forecast goes far beyond the counts, it has a credit of its own (`forecast-credit.ts`). This one estimate, `expected`,
// also decides which responses are refreshed.
//
// - Utility is computed on demand, so it reflects changes of demand and holders immediately. Eviction therefore
//   compares a random sample instead of keeping a sorted list.
// - The last replica in the cluster gets a bonus, because it also saves other PoPs a request to the origin.
// - Every replication order passes `#refusal`, whatever its kind.
// - A proactive replica that is expected to be used soon has infinite utility, until its first use or a deadline.

/** Metadata of a stored response, bytes. */
export const METADATA_BYTES = 512;
/**
 * Bonus per request for the last replica in the cluster. It stands for the latency saved at other PoPs, ms, and for the
 * origin traffic saved, as a multiple of the transfer time.
 */
const LAST_REPLICA_MS = 300;
const LAST_REPLICA_TRANSFERS = 1;
/** Time after which an estimate is compared with the actual requests, s. */
const CHECK_AFTER_S = 3_600;
/** Shortest time between two estimates that are checked, s. */
const CHECK_EVERY_S = 0.5;
/** Minimum chance of use to replicate from another PoP, and from the origin. */
const PEER_CHANCE_MIN = 0.1;
const ORIGIN_CHANCE_MIN = 0.25;
/** The minimum for demand at another PoP while the replica displaces nothing. It stands for the work of a pull. */
const FREE_SPACE_CHANCE_MIN = 0.04;
/** Price of a replicated byte that stays unused, ms: three times its transfer time. */
const UNUSED_BYTE_MS = 0.0003;
/** The same price in off-peak hours, when replication hardly competes with clients. */
const OFF_PEAK_UNUSED_BYTE_MS = UNUSED_BYTE_MS / 10;
/**
 * Maximum share of the storage for one proactive replica. It also limits the sum of unused ones of each kind that has a
 * reporter.
 */
export const REPLICA_SHARE_MAX = 1 / 5;
/** Maximum requests that one burst report adds to the counts. It only bridges the time until the next summary. */
const BURST_REQUESTS_MAX = 100;
/** How long before and after its start an announcement causes replication, s. */
export const ANNOUNCED_S = 600;
/** Weight of a class that promises more than the rate of its file. One that promises less decides alone. */
const HOPEFUL_CLASS_WEIGHT = 0.25;
/** A new PoP risks up to `unused` replicas for files with `requests` requests within minutes, whatever their class. */
const FIRST_REPLICAS = { unused: 32, requests: 3 };
/** Maximum number of parts that are remembered after they were refused for lack of trust. */
const DISTRUSTED_MAX = 4_096;
/** Recent requests up to which a resource is new at a PoP, and may begin to rise. */
const NEW_REQUESTS_MAX = 2;

/** Maximum number of resources with the demand of another PoP, and the half-life in which counts take its place, s. */
const INHERITED = { max: 65_536, halfLifeS: 3_600 };
/** Time after a purge from which a forecast may fetch the file from the origin again, s. */
const PURGED_S = 1_800;
/**
 * Times since the last request that divide claims into classes, s. For hours after a peak, short-term models still expect
 * its files. Those claims fail, and must not cost the credit of the ones that foresee the next peak.
 */
const SILENCES_S = [2, 8, 32].map((hours) => 3_600 * hours);
/** A forecast opens a claim from so many requests within the horizon, if that is so many times what the counts expect. */
const CLAIMED = { requests: 0.25, factor: 2 };
/** Requests from which a claim is that of a peak. It has its own classes, because a model's noise often claims less. */
const PEAK_REQUESTS = 4;
/**
 * Requests within a lifetime for which a response is refreshed. A third of that gains little more, and costs the origin half as
 * many requests again. A lifetime below `shortS` needs a whole request, because the estimate does not say in which minute it comes.
 */
const REFRESH = { requests: 0.1, shortS: 300, aheadS: 86_400 };

/** Time until which an unused replica is not evicted, s. */
const protectionOf = (kind: ReplicationKind, now: number): number =>
  kind === 'demand' || kind === 'forecast' || isWarming(kind) ? 0 : now + VISIT_S;

/** The policy's view of the storage of this PoP and its peers. */
export interface Surroundings {
  isStored(resource: number): boolean;
  /** Whether the resource is a sliced file that replication could complete. */
  isPartial?(resource: number): boolean;
  /** Whether the resource is stored, but was purged softly or lacks slices of its extent. */
  isUnready?(resource: number): boolean;
  /** Bytes that a forecast expects clients to read of a sliced file; 0 for any other. */
  extentOf?(resource: number): number;
  /** Size of the response, bytes. */
  sizeOf(resource: number): number;
  /** The nearest other PoP that stores the resource, if there is one. */
  nearestPeer(resource: number): FetchSource | undefined;
  /** Whether another PoP of this location keeps the resource. */
  isKeptElsewhere?(resource: number): boolean;
  /** Like `nearestPeer`, without the PoPs of this location, which rely on its owner. */
  nearestOutside?(resource: number): FetchSource | undefined;
  originOf(resource: number): FetchSource;
  /** Number of the resource's site, if there may be several. */
  siteOf?(resource: number): number;
  /** Storage of this PoP, bytes. */
  readonly storage: number;
  /** Returns a random stored resource. */
  randomStored(): number | undefined;
}

/** A resource that this PoP should fetch before a client requests it here. */
export interface ReplicationOrder {
  readonly resource: number;
  readonly kind: ReplicationKind;
  /** Number of the PoP that sent the announcement or burst report, or of the site of a part; 0 for the other kinds. */
  readonly reporter: number;
  /** Estimated chance that a client uses the replica before it is evicted. */
  readonly chance: number;
  /** End of the announcement, s: until then, the unused replica is not evicted. */
  readonly until?: number;
}

/** Demand that an operator announced at a PoP. */
export interface AnnouncedDemand {
  readonly resource: number;
  /** Number of the PoP that announced it. */
  readonly reporter: number;
  /** Requests that are expected at this PoP. */
  readonly requests: number;
  /** When demand begins, s. */
  readonly start: number;
}

/** Why a resource is not replicated. */
export type ReplicationRefusal = 'stored' | 'unlikely' | 'too-large' | 'not-worth-its-bytes';

/** Why a resource was or could be replicated. `refusal` is set if it would not be. */
export interface ReplicationExplanation {
  readonly kind: ReplicationKind;
  readonly chance: number;
  readonly trust: number;
  readonly refusal: ReplicationRefusal | undefined;
}

/** An estimate that will be compared with the actual requests. */
interface Check {
  readonly due: number;
  readonly resource: number;
  readonly requestsBefore: number;
  readonly rates: Float64Array;
}

export interface UtilityOptions {
  /** Number of this PoP. */
  readonly pop: number;
  /** Maximum number of tracked resources. */
  readonly capacity: number;
  readonly cluster: ClusterDemand;
  readonly surroundings: Surroundings;
}

/** Ranks the resources of one PoP by utility. Resources are numbered, and times are in seconds. */
export class Utility {
  readonly weights = new RateWeights();
  readonly copies = new ReplicationAccounts();
  readonly trends = new Trends();
  readonly uses = new UseForecast();
  readonly forecastCredit = new ForecastCredit();
  /** How far the counts come true after a pause. Builds come in bursts, which raise the counts and promise little. */
  readonly #pauseCredit = new ForecastCredit();
  readonly retention: Retention;
  readonly #options: UtilityOptions;
  /** Requests of clients at this PoP. */
  readonly counts: DecayingCounts;
  readonly #requests: Uint32Array;
  /** Requests per second that the PoPs agreed to expect here. */
  readonly #forecasts: Float32Array;
  /** Requests per second that new files borrow from their families, until their first request here. */
  readonly #borrowed: Float32Array;
  /** Requests per second of clients that move here from another PoP, and when they were expected. */
  readonly #inherited = new BoundedMap<number, { readonly rate: number; readonly at: number }>(INHERITED.max);
  readonly #purges: PurgeHistory;
  readonly #visits = new Visits<number>();
  /** Announcements whose first request is awaited. */
  #announced = new Map<number, AnnouncedDemand[]>();
  /** Parts that were not replicated for lack of trust. Requests for them restore it, for example after a crawl. */
  readonly #distrusted = new BoundedMap<number, ReplicationOrder>(DISTRUSTED_MAX);
  readonly #checks: Check[] = [];
  #checkedAt = 0;
  #horizonS = 0;
  /** Whether the region of this PoP is in an off-peak window. */
  isOffPeak = false;
  readonly #rates = new Float64Array(RATES);
  readonly #ownCounts = new Float64Array(SPEEDS);
  readonly #clusterCounts = new Float64Array(SPEEDS);

  constructor(options: UtilityOptions) {
    this.#options = options;
    this.retention = new Retention(options.surroundings.storage);
    this.counts = new DecayingCounts(options.capacity);
    this.#purges = new PurgeHistory(options.capacity);
    this.#requests = new Uint32Array(options.capacity);
    this.#forecasts = new Float32Array(options.capacity);
    this.#borrowed = new Float32Array(options.capacity);
  }

  /**
   * Replaces all forecasts: the requests per second that are expected at this PoP within the horizon. Returns the claimed
   * resources that it is time to check.
   */
  setForecasts(
    forecasts: Iterable<readonly [resource: number, rate: number]>,
    horizonS: number,
    now: number,
  ): number[] {
    this.#horizonS = horizonS;
    this.#forecasts.fill(0);
    this.forecastCredit.expire(now);
    this.#pauseCredit.expire(now);
    const claimed: number[] = [];
    for (const [resource, rate] of forecasts) {
      this.#forecasts[resource] = rate;
      if (this.#claim(resource, rate * horizonS, now)) claimed.push(resource);
    }
    return claimed;
  }

  /** Forgets a resource, so that its number can be given to another one. */
  forget(resource: number): void {
    this.counts.clear(resource);
    this.#requests[resource] = 0;
    this.#forecasts[resource] = 0;
    this.trends.forget(resource);
    this.#inherited.delete(resource);
    this.forecastCredit.forget(resource);
    this.#pauseCredit.forget(resource);
    this.uses.drop(resource);
    this.#borrowed[resource] = 0;
    this.#purges.clear(resource);
    this.#distrusted.delete(resource);
    this.#announced.delete(resource);
    this.copies.evicted(resource);
  }

  /** Counts requests of clients at this PoP. */
  count(resource: number, now: number, requests = 1): void {
    this.#learn(now);
    this.trends.requested(resource, requests, now);
    this.forecastCredit.requested(resource);
    this.#pauseCredit.requested(resource);
    const size = this.#options.surroundings.sizeOf(resource);
    this.retention.requested(this.#requests[resource] === 0 ? size : 0, now);
    this.uses.confirm(resource, now);
    const copy = this.copies.used(resource, size);
    if (copy) this.copies.saved(copy, this.#missMs(resource));
    const announced = this.#announced.get(resource);
    if (announced) {
      this.#announced.delete(resource);
      for (const { reporter } of announced)
        if (copy?.account.reporter !== reporter) this.copies.missed('announcement', reporter, size);
    }
    const distrusted = this.#distrusted.get(resource);
    if (distrusted) {
      this.#distrusted.delete(resource);
      this.copies.missed(distrusted.kind, distrusted.reporter, size);
    }
    this.#borrowed[resource] = 0;
    this.#purges.requested(resource);
    this.counts.add(resource, now, requests);
    this.#requests[resource] = (this.#requests[resource] ?? 0) + requests;
  }

  /** Adds a resource to the visit of a client, and returns its co-requested files that should be replicated now. */
  visit(resource: number, client: number, now: number): ReplicationOrder[] {
    const { cluster, pop } = this.#options;
    const before = this.#visits.add(client, resource, now);
    if (!before) return [];
    if (this.#recent(resource, now) <= NEW_REQUESTS_MAX) this.trends.visited(resource, before, now);
    cluster.coRequested.addVisits(resource);
    for (const leader of before) cluster.coRequested.add(pop, leader, resource);
    const orders: ReplicationOrder[] = [];
    const trust = this.copies.trustIn('companions');
    const isWasteful = this.copies.isMostlyUnused('companions');
    cluster.coRequested.forEach(resource, pop, cluster.maxFaulty, (coRequest, follows, visits) => {
      // Skip pairs seen fewer than twice while such replicas mostly stay unused: crawlers leave many that never recur.
      if (visits < 2 && isWasteful) return;
      const order = {
        resource: coRequest,
        kind: 'companions',
        reporter: 0,
        chance: trust * follows,
      } as const;
      if (!before.includes(coRequest) && !this.#refusal(order)) orders.push(order);
    });
    return orders;
  }

  /** Opens predictions for the resources in a summary. Returns those to pass to `demandElsewhere`. */
  reported(resources: readonly number[], now: number): readonly number[] {
    const { surroundings } = this.#options;
    for (const resource of resources) {
      const isCandidate =
        this.copies.get(resource)?.account.kind === 'demand' || !surroundings.isStored(resource);
      if (isCandidate && !surroundings.isKeptElsewhere?.(resource))
        this.uses.open(resource, this.#classesOf(resource), now);
    }
    // On a young PoP, reconsider earlier files too. The first ones reported are the most popular, but come before the
    // PoP has any evidence for replicating them.
    const earlier = this.retention.isYoung ? this.uses.takeTurn(resources.length) : [];
    return [...resources, ...earlier.filter((resource) => surroundings.nearestPeer(resource))];
  }

  /** Returns an order if demand at other PoPs or the forecast justifies replication now. */
  demandElsewhere(resource: number, now: number): ReplicationOrder | undefined {
    const { surroundings } = this.#options;
    const credit = this.forecastCredit;
    if (surroundings.isKeptElsewhere?.(resource)) return undefined;
    const isStored = surroundings.isStored(resource);
    if (isStored && !(credit.of(resource) > 0 && surroundings.isUnready?.(resource))) return undefined;
    // Do not order a purged file from the origin: that is left to `warm`, at the origin's pace, or to a client. Only a
    // forecast may order it, `PURGED_S` after the purge.
    const isPurged = this.#purges.isPurgedSince(resource, now - this.counts.silence(resource, now));
    const isLongAgo = credit.isOpen(resource) && !this.#purges.isPurgedSince(resource, now - PURGED_S);
    if (isPurged && !isLongAgo && !surroundings.nearestPeer(resource))
      return void credit.blocked(resource, 'purged');
    const order = this.#demandOrder(resource, now);
    if (!this.#refusal(order)) return order;
    return void credit.blocked(resource, this.#obstacleOf(resource, now));
  }

  /** Expects `rate` requests per second from the clients of another PoP. */
  inherit(resource: number, rate: number, now: number): void {
    this.#inherited.set(resource, { rate, at: now });
  }

  /** Records that a purge has removed a replica, or made it stale. */
  purged(resource: number, now: number): void {
    this.forecastCredit.spent(resource, false);
    this.#purges.add(resource, now, this.copies.purged(resource)?.account.kind === 'purge');
  }

  /** Whether a request within the time for which warming looks ahead is likely enough. */
  isWorthWarming(resource: number, now: number): boolean {
    return this.#chanceSoon(resource, now) >= ORIGIN_CHANCE_MIN;
  }

  /**
   * Chooses among resources that this PoP has lost or never had, and returns their orders, the most valuable first.
   * `bytesOf` includes the slices that are replicated with a head.
   */
  warm(
    kind: WarmKind,
    resources: readonly number[],
    now: number,
    bytesOf = (resource: number) => this.#options.surroundings.sizeOf(resource),
  ): ReplicationOrder[] {
    // A full store keeps an unused replica only for a while. After a purge, it has room again.
    const aheadS = Math.min(WARM_AHEAD_S, (kind !== 'purge' && this.retention.stay) || WARM_AHEAD_S);
    const ranked = resources
      .map((resource) => ({ resource, kind, reporter: 0, chance: this.#chanceSoon(resource, now, aheadS) }))
      .filter((order) => !this.#refusal(order) && !this.#purges.isPurgedTooOften(order.resource))
      .map((order) => ({ order, utility: this.savedPerByte(order.resource, now) }))
      .sort((a, b) => b.utility - a.utility);
    let room = WARM_SHARE * this.#options.surroundings.storage;
    return ranked.flatMap(({ order }) => {
      const bytes = bytesOf(order.resource) + METADATA_BYTES;
      if (bytes > room) return [];
      room -= bytes;
      return [order];
    });
  }

  /** Replaces all announcements. Returns the resources that should be replicated now. */
  announce(announced: readonly AnnouncedDemand[], now: number): ReplicationOrder[] {
    const open = announced.filter(({ resource, start }) => {
      const requestedAt = now - this.counts.silence(resource, now);
      if (Math.abs(now - start) > ANNOUNCED_S) return false;
      const { surroundings } = this.#options;
      // An early client may have left nothing in the store, if it came before the file was published.
      return (
        requestedAt < start - ANNOUNCED_S ||
        !surroundings.isStored(resource) ||
        surroundings.isPartial?.(resource)
      );
    });
    this.#announced = Map.groupBy(open, ({ resource }) => resource);
    return open.map((one) => this.#announcementOrder(one)).filter((order) => !this.#refusal(order));
  }

  /**
   * Raises the utility of a resource for which `reporter` expects `requests` at each PoP, and returns an order if they
   * justify replication. Burst reports and summaries of a PoP share one volume limit, so a faulty PoP gains no extra
   * weight.
   */
  burst(resource: number, reporter: number, requests: number, now: number): ReplicationOrder | undefined {
    const trust = this.copies.trustIn('burst', reporter);
    this.#options.cluster.add(reporter, [[resource, trust * Math.min(requests, BURST_REQUESTS_MAX)]], now);
    const chance = trust * (1 - Math.exp(-requests));
    const order = { resource, kind: 'burst', reporter, chance } as const;
    return this.#refusal(order) ? undefined : order;
  }

  /** Notes that a resource rises at `reporter`. Returns an order if clients here tend to follow those of that PoP. */
  rising(resource: number, reporter: number, now: number): ReplicationOrder | undefined {
    // Skip a resource that already has demand here: it cannot show that clients here follow those of `reporter`.
    if (this.#recent(resource, now) >= 1 / 2) return undefined;
    const chance = this.copies.trustIn('burst', reporter) * this.trends.chance(reporter);
    this.trends.add(resource, reporter, now);
    const order = { resource, kind: 'burst', reporter, chance, until: 0 } as const;
    return this.#refusal(order) ? undefined : order;
  }

  /** Returns an order if a resource that a page or playlist of `site` names should be prefetched. */
  part(resource: number, kind: PartKind, site: number): ReplicationOrder | undefined {
    return this.#named({ resource, kind, reporter: site }, (trust) => trust);
  }

  /** Returns an order if a part should follow its `page`, which was replicated. The two are used together, or not at all. */
  partOf(resource: number, page: number): ReplicationOrder | undefined {
    const copy = this.copies.get(page);
    if (!copy) return undefined;
    const order = { resource, kind: copy.account.kind, reporter: copy.account.reporter, chance: copy.chance };
    return this.#refusal(order) ? undefined : order;
  }

  /**
   * Returns an order if a file that comes next in a request sequence of `reporter` should be replicated from a peer.
   */
  inSequence(resource: number, reporter: number, chance: number): ReplicationOrder | undefined {
    const { surroundings } = this.#options;
    const peer = surroundings.nearestPeer(resource);
    if (!peer || (isNear(peer) && surroundings.isKeptElsewhere?.(resource))) return undefined;
    return this.#named({ resource, kind: 'trails', reporter }, (trust) => trust * chance);
  }

  /** Sets the demand for a new file of the family `reporter`. Returns an order if it should be replicated now. */
  published(
    resource: number,
    reporter: number,
    { rate, dailyRate, mayOrder }: Borrowed,
  ): ReplicationOrder | undefined {
    this.#borrowed[resource] = rate;
    if (!mayOrder) return undefined;
    // In off-peak hours, use the daily rate: a file that the next busy hours will need is cheaper to replicate now.
    const requests = (this.isOffPeak ? dailyRate : rate) * Math.min(FRESH_S, this.retention.stay || FRESH_S);
    // Trust scales the requests and not the chance, so that a strong forecast counts after many unused replicas.
    return this.#named({ resource, kind: 'published', reporter }, (trust) => 1 - Math.exp(-trust * requests));
  }

  /** Records that a file is no longer new. In a store with room, its unused replica would block later ones forever. */
  outdated(resource: number): void {
    this.#borrowed[resource] = 0;
    if (this.copies.get(resource)?.account.kind === 'published') this.copies.evicted(resource);
  }

  /** Records a replication order. */
  copied(order: ReplicationOrder, now: number): void {
    const size = this.#sizeOf(order);
    if (!this.forecastCredit.obstacleOf(order.resource))
      this.forecastCredit.blocked(order.resource, 'queued');
    this.copies.add(order.resource, order, size, order.until ?? protectionOf(order.kind, now));
  }

  /** Records that a proactive replica has been stored, which may have taken a while. */
  arrived(resource: number, now: number, copiedBytes = 0): void {
    const copy = this.copies.get(resource);
    if (!copy) return;
    const { surroundings } = this.#options;
    const { kind, reporter } = copy.account;
    // Prefer the size that was copied, because summaries and forecasts have only rounded sizes.
    const size = copiedBytes || surroundings.sizeOf(resource);
    const protectedUntil =
      kind === 'announcement' || kind === 'forecast'
        ? copy.protectedUntil
        : copy.protectedUntil && protectionOf(kind, now);
    // End the protection if the size exceeds what `#refusal` allows. That of an announced file was unknown until now.
    const unused =
      reporter === 0 && kind !== 'forecast' ? 0 : this.copies.unusedBytes(kind) - copy.size + size;
    const isTooLarge = unused > surroundings.storage * REPLICA_SHARE_MAX;
    this.copies.arrived(resource, size, isTooLarge ? 0 : protectedUntil);
  }

  /** Explains why the resource was replicated, or else the strongest reason to replicate it. */
  explainReplication(resource: number, now: number): ReplicationExplanation {
    const copy = this.copies.get(resource);
    if (copy) {
      const { kind, trust } = copy.account;
      return { kind, trust, chance: copy.chance, refusal: undefined };
    }
    const announced = (this.#announced.get(resource) ?? []).map((one) => this.#announcementOrder(one));
    const order = announced.reduce(
      (best, other) => (other.chance > best.chance ? other : best),
      this.#demandOrder(resource, now),
    );
    const { kind, reporter, chance } = order;
    const trust =
      kind === 'forecast' ? this.forecastCredit.of(resource) : this.copies.trustIn(kind, reporter);
    return { kind, chance, trust, refusal: this.#refusal(order) };
  }

  /** Requests per second that are expected here. */
  expected(resource: number, now: number): number {
    const moved = this.#inherited.get(resource);
    const inherited = moved ? moved.rate * 2 ** ((moved.at - now) / INHERITED.halfLifeS) : 0;
    return Math.max(
      this.#counted(resource, now),
      this.anticipated(resource),
      this.#rateByClass(resource, now),
      inherited,
    );
  }

  /** Requests per second that only the forecast expects here, as far as it has credit. */
  anticipated(resource: number): number {
    const rate = this.#forecasts[resource] ?? 0;
    return rate && rate * this.forecastCredit.of(resource);
  }

  /**
   * Whether enough requests are expected here within the lifetime of a response, s, to renew it before it expires. What only
   * the counts expect becomes a claim, in a class for the lifetimes that have passed without a request.
   */
  isWorthRefreshing(resource: number, lifetimeS: number, now: number): boolean {
    const { surroundings } = this.#options;
    const [origin, size] = [surroundings.originOf(resource), surroundings.sizeOf(resource)];
    const priced = REFRESH.requests * (1 + priceOf(origin, size) / fetchMs(origin, size));
    const least = lifetimeS < REFRESH.shortS ? 1 : Math.min(1, priced);
    const aheadS = Math.min(lifetimeS, REFRESH.aheadS);
    if (this.anticipated(resource) * aheadS >= least) return true;
    const requests = this.expected(resource, now) * aheadS;
    if (requests < least) return false;
    const pause = Math.min(7, Math.floor(Math.log2(1 + this.counts.silence(resource, now) / aheadS)));
    const group = 8 * (surroundings.siteOf?.(resource) ?? 0) + pause;
    this.#pauseCredit.claim(resource, group, requests, aheadS / OPEN_HORIZONS, now);
    return Math.min(1, requests) * this.#pauseCredit.of(resource) >= least;
  }

  /** Latency that a stored byte within the extent of a sliced file saves, as far as only the forecast expects it. */
  anticipatedPerByte(resource: number): number {
    const { surroundings } = this.#options;
    const rate = this.anticipated(resource);
    const size = rate && this.#sizeOf({ resource, kind: 'forecast' });
    return (
      size &&
      (rate * savedMsOf(surroundings.nearestPeer(resource), surroundings.originOf(resource), size)) / size
    );
  }

  /** The utility by which replicas are evicted: infinite for proactive replicas that are still protected. */
  utility(resource: number, now: number): number {
    const isProtected = now < (this.copies.get(resource)?.protectedUntil ?? 0);
    return isProtected ? Number.POSITIVE_INFINITY : this.savedPerByte(resource, now);
  }

  /** Latency that a stored byte of the resource saves, ms per second. */
  savedPerByte(resource: number, now: number): number {
    const size = this.#options.surroundings.sizeOf(resource);
    const rate = this.expected(resource, now) + this.trends.rate(resource, now);
    return (rate * this.savedMs(resource)) / (size + METADATA_BYTES);
  }

  /** Latency that a stored replica saves per request, ms. */
  savedMs(resource: number): number {
    const { surroundings } = this.#options;
    const size = surroundings.sizeOf(resource);
    const peer = (surroundings.nearestOutside ?? surroundings.nearestPeer)(resource);
    return savedMsOf(peer, surroundings.originOf(resource), size);
  }

  /** Like `savedPerByte`, for an entry that has only the count in its row. */
  savedPerByteOf(
    { bytes, uses, idleMs }: EntrySummary,
    peer: FetchSource | undefined,
    origin: FetchSource,
  ): number {
    const rates = this.#rates.fill(0);
    const silence = idleMs / 1000;
    for (let speed = 0; speed < SPEEDS; speed += 1)
      rates[speed] = rateOf(countAt(speed, uses, USE_HALF_LIFE_MS / 1000, silence), speed, silence);
    return (this.weights.expected(rates) * savedMsOf(peer, origin, bytes)) / bytes;
  }

  /** Records an eviction. `storedAt`: when the replica was stored, s. */
  evicted(resource: number, storedAt: number, now: number): void {
    const unused = Math.min(now - storedAt, this.counts.silence(resource, now));
    this.retention.evicted(unused, this.savedPerByte(resource, now), now);
    this.forecastCredit.spent(resource);
    this.uses.drop(resource);
    this.copies.evicted(resource);
  }

  /** Returns the requests of about the last hour at this PoP. */
  lastHour(resource: number, now: number): number {
    this.counts.read(resource, now, this.#ownCounts);
    return this.#ownCounts[1] ?? 0;
  }

  /** Returns the requests of the last minutes at this PoP. */
  #recent(resource: number, now: number): number {
    this.counts.read(resource, now, this.#ownCounts);
    return this.#ownCounts[0] ?? 0;
  }

  #counted(resource: number, now: number): number {
    const measured = this.weights.expected(this.#measure(resource, now, this.#rates));
    return Math.max(measured, this.#borrowed[resource] ?? 0);
  }

  /**
   * Returns the requests per second that similar files get here, which let a new file into a full store. The class does not
   * know when a file has left the front page, so it promises no more than the last minutes at the other PoPs do. Otherwise,
   * unused replicas would displace requested files for days.
   */
  #rateByClass(resource: number, now: number): number {
    const rate = this.uses.rate(resource);
    return rate && Math.min(rate, this.#measure(resource, now, this.#rates)[SPEEDS] ?? 0);
  }

  /** Returns the bytes that an order brings. Of a sliced file, a forecast brings what clients read, as far as one replica may. */
  #sizeOf({ resource, kind }: Pick<ReplicationOrder, 'resource' | 'kind'>): number {
    const { surroundings } = this.#options;
    const extent = kind === 'forecast' ? (surroundings.extentOf?.(resource) ?? 0) : 0;
    return extent > 0
      ? Math.min(extent, REPLICA_SHARE_MAX * surroundings.storage)
      : surroundings.sizeOf(resource);
  }

  #missMs(resource: number): number {
    const { surroundings } = this.#options;
    const size = surroundings.sizeOf(resource);
    return fetchMs(
      sourceOfMiss(surroundings.nearestPeer(resource), surroundings.originOf(resource), size),
      size,
    );
  }

  /** Returns the order for a resource that content names, if it passes with the trust in its reporter. */
  #named(
    named: Omit<ReplicationOrder, 'chance'>,
    chanceWith: (trust: number) => number,
  ): ReplicationOrder | undefined {
    const order = { ...named, chance: chanceWith(this.copies.trustIn(named.kind, named.reporter)) };
    const refusal = this.#refusal(order);
    if (refusal && !this.#refusal({ ...named, chance: chanceWith(1) }))
      this.#distrusted.set(order.resource, order);
    return refusal ? undefined : order;
  }

  #chanceSoon(resource: number, now: number, aheadS = WARM_AHEAD_S): number {
    return 1 - Math.exp(-this.expected(resource, now) * aheadS);
  }

  /** Lets the forecast claim a resource for which the counts expect much less. See `ForecastCredit.claim`. */
  #claim(resource: number, requests: number, now: number): boolean {
    if (requests < CLAIMED.requests) return false;
    const { cluster, surroundings } = this.#options;
    const counted = this.weights.expected(this.#measure(resource, now, this.#rates).fill(0, 2 * SPEEDS));
    if (requests < CLAIMED.factor * counted * this.#horizonS) return false;
    const rate = requests / this.#horizonS;
    if (this.counts.explains(resource, rate, now) || cluster.counts.explains(resource, rate, now))
      return false;
    // Files that are only in demand at other PoPs have their own classes, because many belong to sweeps and live streams.
    const isForeign = !this.counts.has(resource);
    const silence = (isForeign ? cluster.counts : this.counts).silence(resource, now);
    const traits = [isForeign, !cluster.sightings.has(resource), requests >= PEAK_REQUESTS];
    const since = SILENCES_S.filter((limit) => silence >= limit).length;
    const site = surroundings.siteOf?.(resource) ?? 0;
    const group = traits.reduce((sum, has) => 2 * sum + Number(has), 4 * site + since);
    return this.forecastCredit.claim(resource, group, requests, this.#horizonS, now);
  }

  #demandOrder(resource: number, now: number): ReplicationOrder {
    const counted = this.#countedOrder(resource, now);
    if (!this.forecastCredit.isOpen(resource)) return counted;
    const order = this.#forecastOrder(resource, now);
    if (!this.#hasRoomFor(order, now)) return counted;
    // If both are refused, `explainReplication` shows the likelier one.
    const isLikelier = this.#refusal(counted) && order.chance > counted.chance;
    return !this.#refusal(order) || isLikelier || order.until ? order : counted;
  }

  #forecastOrder(resource: number, now: number): ReplicationOrder {
    const requests = (this.#forecasts[resource] ?? 0) * this.#horizonS;
    const chance = this.forecastCredit.of(resource) * (1 - Math.exp(-requests));
    const order = { resource, kind: 'forecast', reporter: 0, chance } as const;
    // Protect a new file, whose size is unknown, for the horizon. A signal promises only its first request, which is
    // too little utility to last in a busy store.
    return this.#options.surroundings.sizeOf(resource) === 0
      ? { ...order, until: now + this.#horizonS }
      : order;
  }

  #hasRoomFor({ resource, until }: ReplicationOrder, now: number): boolean {
    if (!this.#options.surroundings.extentOf?.(resource)) return !!until || this.#wouldLast(resource, now);
    return this.anticipatedPerByte(resource) >= this.retention.lastingUtility(now);
  }

  /** Returns why the claim of a resource leads to no order, if it has one. */
  #obstacleOf(resource: number, now: number): Obstacle | undefined {
    if (this.forecastCredit.of(resource) === 0) return undefined;
    const order = this.#forecastOrder(resource, now);
    const refusal = this.#refusal(order);
    return refusal === 'stored' ? undefined : (refusal ?? 'no-room');
  }

  #countedOrder(resource: number, now: number): ReplicationOrder {
    const stay = this.retention.stayOfReplica(now);
    // Ignore the trust while the store has room: an unused replica has not failed yet, and has cost only its transfer.
    const trust = this.retention.hasRoom ? 1 : this.copies.trustIn('demand');
    const byRate = 1 - Math.exp(-trust * this.#counted(resource, now) * stay);
    const byClass = this.#chanceByClass(resource, byRate, stay, now);
    const chance = Math.min(byClass, byClass ** HOPEFUL_CLASS_WEIGHT * byRate ** (1 - HOPEFUL_CLASS_WEIGHT));
    return { resource, kind: 'demand', reporter: 0, chance };
  }

  /** Returns the chance of use that follows from what became of similar files. */
  #chanceByClass(resource: number, byRate: number, stay: number, now: number): number {
    const { sightings, counts } = this.#options.cluster;
    // Use the rate alone if no summary has named the file, as with a forecast from signals or from an earlier run.
    if (!sightings.has(resource)) return byRate;
    if (!this.#wouldLast(resource, now)) return 0;
    const chance = this.uses.chance(resource, this.retention.hasRoom ? Number.POSITIVE_INFINITY : stay);
    if (sightings.isFleeting(resource, this.#options.surroundings.sizeOf(resource))) return chance;
    counts.read(resource, now, this.#clusterCounts);
    const isFirst =
      (this.#clusterCounts[0] ?? 0) >= FIRST_REPLICAS.requests &&
      this.copies.unusedReplicas('demand') < FIRST_REPLICAS.unused;
    return isFirst ? Math.max(byRate, chance) : chance;
  }

  #classesOf(resource: number): number[] {
    const { cluster, surroundings } = this.#options;
    return cluster.sightings.classesOf(
      resource,
      surroundings.siteOf?.(resource) ?? 0,
      surroundings.sizeOf(resource),
    );
  }

  /** Whether the resource has an unused replica here, or enough utility for one to stay. */
  #wouldLast(resource: number, now: number): boolean {
    const least = this.retention.lastingUtility(now);
    return least === 0 || !!this.copies.get(resource) || this.savedPerByte(resource, now) >= least;
  }

  #announcementOrder({ resource, reporter, requests, start }: AnnouncedDemand): ReplicationOrder {
    const chance = this.copies.trustIn('announcement', reporter) * (1 - Math.exp(-requests));
    return { resource, kind: 'announcement', reporter, chance, until: start + ANNOUNCED_S };
  }

  /** Checks every replication order: the expected latency saved must outweigh the bytes that may stay unused. */
  #refusal({ resource, kind, reporter, chance }: ReplicationOrder): ReplicationRefusal | undefined {
    const { surroundings } = this.#options;
    // Allow a stored file after a purge, because a soft one leaves it stored, and an expected file that is not ready.
    const completes =
      kind === 'purge' ||
      (kind === 'announcement' && surroundings.isPartial?.(resource)) ||
      (kind === 'forecast' && surroundings.isUnready?.(resource));
    if (surroundings.isStored(resource) && !completes) return 'stored';
    const size = this.#sizeOf({ resource, kind });
    // After a purge, assume a fetch from the origin, because peers lose their replicas to the same purge.
    const peer = kind === 'purge' ? undefined : surroundings.nearestPeer(resource);
    const peerChanceMin =
      kind === 'demand' && this.retention.hasRoom ? FREE_SPACE_CHANCE_MIN : PEER_CHANCE_MIN;
    if (chance < (peer ? peerChanceMin : ORIGIN_CHANCE_MIN)) return 'unlikely';
    // In a store without room, bound unused `demand` replicas too, because they cost no trust until they are evicted.
    const isBounded = reporter !== 0 || (kind === 'demand' && !this.retention.hasRoom);
    const unused = isBounded ? this.copies.unusedBytes(kind) : 0;
    if (unused + size > surroundings.storage * REPLICA_SHARE_MAX) return 'too-large';
    return this.#pays(resource, kind, chance, peer) ? undefined : 'not-worth-its-bytes';
  }

  /**
   * Weighs the time that a replica saves against the price of its bytes. Reading ahead brings the rest of a video in time,
   * so those bytes save only their time on the link. They pay at a chance of 0.88, or less if that link is slow.
   */
  #pays(resource: number, kind: ReplicationKind, chance: number, peer: FetchSource | undefined): boolean {
    const { surroundings, cluster } = this.#options;
    const size = this.#sizeOf({ resource, kind });
    const origin = surroundings.originOf(resource);
    const source = sourceOfMiss(peer, origin, size);
    // Count all bytes as awaited for the other kinds, which foresee a crowd on that link, or a client that is already here.
    const rest = kind === 'demand' ? cluster.sightings.restBytes(resource, size) : 0;
    const awaited = size - rest;
    const savedMs = (rest > 0 && awaited === 0 ? 0 : fetchMs(source, awaited)) + rest * source.byteMs;
    const byteMs = this.isOffPeak ? OFF_PEAK_UNUSED_BYTE_MS : UNUSED_BYTE_MS;
    const unusedMs = byteMs * (awaited * (1 - 2 * chance) + rest * (1 - chance));
    // If the replica is used, the price of its traffic would have been paid anyway.
    return chance * savedMs >= unusedMs + priceOf(peer ?? origin, size) * (1 - chance);
  }

  /** Writes the rates that estimate the demand: four of this PoP, four of the others at its size, and the forecast. */
  #measure(resource: number, now: number, rates: Float64Array): Float64Array {
    const { cluster, pop } = this.#options;
    const own = this.#ownCounts;
    const all = this.#clusterCounts;
    this.counts.read(resource, now, own);
    cluster.counts.read(resource, now, all);
    const silence = this.counts.silence(resource, now);
    const clusterSilence = cluster.counts.silence(resource, now);
    const share = cluster.shareOf(pop);
    for (let speed = 0; speed < SPEEDS; speed += 1) {
      const mine = own[speed] ?? 0;
      rates[speed] = rateOf(mine, speed, silence);
      rates[SPEEDS + speed] = rateOf(Math.max(0, (all[speed] ?? 0) - mine), speed, clusterSilence) * share;
    }
    rates[2 * SPEEDS] = this.#forecasts[resource] ?? 0;
    return rates;
  }

  /** Checks the estimates that are due, and notes a new one for a random replica. */
  #learn(now: number): void {
    while ((this.#checks[0]?.due ?? Number.POSITIVE_INFINITY) <= now) {
      const check = this.#checks.shift();
      if (!check) break;
      // `forget` may have reset the count. Negative sums would make summaries and snapshots invalid.
      const requests = Math.max(0, (this.#requests[check.resource] ?? 0) - check.requestsBefore);
      this.weights.check(check.rates, requests, CHECK_AFTER_S);
    }
    if (now < this.#checkedAt + CHECK_EVERY_S) return;
    const resource = this.#options.surroundings.randomStored();
    if (resource === undefined) return;
    this.#checkedAt = now;
    this.#checks.push({
      due: now + CHECK_AFTER_S,
      resource,
      requestsBefore: this.#requests[resource] ?? 0,
      rates: this.#measure(resource, now, new Float64Array(RATES)),
    });
  }

  /** Moves all later times to `now`, after the clock has been set back. Counts would otherwise stop decaying. */
  setBack(now: number): void {
    const { counts, uses, copies, retention } = this;
    for (const part of [counts, this.#options.cluster.counts, uses, copies, retention, this.#purges])
      part.setBack(now);
    this.#inherited.clear();
    this.#checks.length = 0;
    this.#checkedAt = 0;
  }
}

function savedMsOf(peer: FetchSource | undefined, origin: FetchSource, size: number): number {
  const lastReplicaMs = peer ? 0 : LAST_REPLICA_MS + LAST_REPLICA_TRANSFERS * size * origin.byteMs;
  return costMs(sourceOfMiss(peer, origin, size), size) + lastReplicaMs;
}
