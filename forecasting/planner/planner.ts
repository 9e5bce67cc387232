import type { Charter } from '../../protocol/cluster/charter/charter.ts';
import type { ConsensusInput } from '../../protocol/consensus/agreement/steps.ts';
import type { LocalForecast } from '../../protocol/consensus/decision/application.ts';
import { expectedRequests, type VectorResource } from '../../protocol/consensus/decision/demand-vector.ts';
import {
  type ConsensusSetup,
  type MachineEffect,
  type MachineVerdict,
  Participant,
} from '../../protocol/consensus/decision/participant.ts';
import { Plan, popsOf } from '../../protocol/consensus/decision/plan.ts';
import { isInFuture } from '../../protocol/core/clock-steps.ts';
import type { Key16, PopId, RegionId } from '../../protocol/core/ids.ts';
import { sizeOfClass } from '../../protocol/core/math/size-class.ts';
import type { History, HistoryRow } from '../../protocol/demand/history.ts';
import { isFamily } from '../../protocol/demand/publication.ts';
import { RING_BYTES } from '../../protocol/demand/rings.ts';
import type { Summary } from '../../protocol/demand/summary.ts';
import type { Forecast } from '../../protocol/placement/replica-utility.ts';
import { exclusionOf } from '../../protocol/placement/targets.ts';
import { flowsOfSummary } from '../../protocol/routing/load-meter.ts';
import { Accuracy } from '../demand/accuracy.ts';
import type { DemandForecast, DemandHistory, DemandRequest } from '../demand/history.ts';
import { NaiveGuard } from '../demand/naive-guard.ts';
import { type Timeline, timelineOf } from '../demand/timeline.ts';
import type { Series } from '../series/series.ts';
import { BurstDetector, MINUTE_BURSTS } from '../signals/bursts.ts';
import { type DemandSignal, type Expectation, Signals } from '../signals/signals.ts';
import { SignalTrends, type Trend, type Trending } from '../signals/trends.ts';
import { trainingSeries } from '../training/trainer.ts';
import { ClusterReports } from './cluster-reports.ts';
import type {
  Changes,
  EpochForecast,
  EpochInput,
  Explanation,
  PlanList,
  PlannerMember,
  PlannerStatus,
  PlanSummary,
  SavedState,
} from './messages.ts';
import { LEVEL, Outlook, pairOf } from './outlook.ts';
import { proposedResources, type RegionForecast } from './region-forecast.ts';
import { flowsOfTotals, isTotal, Totals } from './totals.ts';

// From demand to a plan. One PoP sees only its own clients, so it cannot know what is about to become popular there.
// The planner keeps the demand that all PoPs report, per resource and client region. Those with enough requests get a
// time series. In a large cluster, each PoP forecasts only a share of the resources.
//
// In one epoch, `addSummary` records that requests for /video.mp4 are rising in Europe. `forecast` extrapolates the
// series, and `prepare` makes the result this PoP's next proposal. `step` and `receive` run consensus on all proposals.
// `planAgreed` then turns the decision into target PoPs, and into the requests that this PoP should expect.
//
// - This code is pure and CPU-bound, so the daemon runs it in a worker thread.
// - A plan orders no transfers. It is an input to DNS and to utility, by which each PoP decides what it stores.
// - Without new decisions, the last one stays in use for `DECISION_KEPT_MS`. After that, a partitioned PoP plans from
//   its own forecasts, for the clients of its own region.

export interface PlannerOptions {
  readonly self: PopId;
  readonly region: RegionId;
  readonly charter: Charter;
  /** SHA-256 of its document, 64 hex digits. */
  readonly charterHash: string;
  readonly members: readonly PlannerMember[];
  /** `memory.history`, bytes. */
  readonly historyBytes: number;
}

/** Replacements for tests and the simulator. */
export interface PlannerSeams {
  /** Lets the thread answer other calls. Resolves when they are done. */
  readonly yieldTurn?: () => Promise<void>;
  /** Takes part in consensus. `view` returns the current forecast of this PoP, if it has one. */
  readonly participate?: (setup: ConsensusSetup, view: () => LocalForecast | undefined) => Participant;
}

/** Number of series that are forecast between other calls. They take 4 ms, or 50 ms when a new hour has begun. */
const BATCH = 64;
/** Estimated memory of a resource without its rings. */
const RESOURCE_BYTES = 1_200;
/** How long the last decision is used if there is no new one, real ms. */
const DECISION_KEPT_MS = 600_000;

/** Turns the demand summaries of all PoPs into forecasts, proposals and plans. */
export class Planner {
  readonly #options: PlannerOptions;
  readonly #seams: PlannerSeams;
  readonly #outlook: Outlook;
  readonly #history: History;
  #reports = new ClusterReports();
  readonly #accuracy = new Accuracy(LEVEL);
  #guard = new NaiveGuard();
  readonly #totals = new Totals();
  #trends: SignalTrends;
  readonly #signals: Signals;
  #charter: Charter;
  #charterHash: string;
  #participant: Participant | undefined;
  /** Results of `forecast` for the next `prepare`. */
  #nextForecasts: readonly DemandForecast[] = [];
  /** Forecasts of series by their ids, without the requests that signals add. */
  #series: ReadonlyMap<string, DemandForecast> = new Map();
  #forecasts: readonly RegionForecast[] = [];
  readonly #progress = { pending: 0, done: 0 };
  #epoch: EpochInput | undefined;
  /** Real time of the newest decision. */
  #decidedAt = 0;
  #plan: Plan;

  constructor(options: PlannerOptions, seams: PlannerSeams = {}) {
    this.#options = options;
    this.#seams = seams;
    this.#charter = options.charter;
    this.#charterHash = options.charterHash;
    this.#outlook = new Outlook(options.historyBytes);
    this.#history = this.#outlook.history;
    this.#plan = new Plan([], [], options.charter);
    this.#signals = new Signals({
      regions: () => this.#charter.regions,
      horizonMs: () => this.#charter.horizonMs,
    });
    this.#trends = this.#newTrends();
  }

  #newTrends(): SignalTrends {
    return new SignalTrends(new BurstDetector(MINUTE_BURSTS), {
      expected: (key16, region) => (this.#series.get(key16 + region)?.next ?? 0) / 1000,
      usualPerMinute: (key16, region) => this.#usual(key16, region),
    });
  }

  /** Restores a part of the history. Returns the number of damaged rows. */
  restoreRows(rows: readonly HistoryRow[]): number {
    const { totals = [], files = [] } = Object.groupBy(rows, ([key16]) =>
      isTotal(key16) ? 'totals' : 'files',
    );
    return this.#history.restore(files) + this.#totals.history.restore(totals);
  }

  /** Restores the rest of the state, after the last `restoreRows`. */
  restore({ windows, accuracy, signals }: SavedState): void {
    this.#accuracy.restore(accuracy);
    this.#signals.restore(signals);
    this.#history.restore([], windows);
    this.#history.now = this.#history.newest(this.#options.self)?.to ?? this.#history.now;
    this.#outlook.restored();
  }

  changedRowCount(): number {
    return this.#history.changedCount + this.#totals.history.changedCount;
  }

  /** See `History.takeChanged`. */
  takeChangedRows(seriesMax: number): HistoryRow[] {
    const { history } = this.#totals.history.changedCount > 0 ? this.#totals : this.#outlook;
    return history.takeChanged(seriesMax);
  }

  changes(): Changes {
    return {
      gone: [...this.#history.takeEvicted(), ...this.#totals.history.takeEvicted()],
      requested: this.#history.takeRequested().filter(({ key16 }) => !isFamily(key16)),
      windows: this.#history.windows(),
      accuracy: this.#accuracy.takeChanged(),
      signals: this.#signals.snapshot(),
    };
  }

  /** Sets the active charter. `hash` is that of its document. */
  setCharter(charter: Charter, hash: string): void {
    this.#charter = charter;
    this.#charterHash = hash;
  }

  /**
   * Adds the window of a PoP. Returns the resources whose demand has begun to rise; undefined if the window is not new.
   */
  addSummary(summary: Summary): readonly Trend[] | undefined {
    if (summary.pop === this.#options.self) this.#followClock(summary.to);
    if (!this.#outlook.add(summary)) return undefined;
    const participant = this.#participant;
    this.#reports.add(summary, participant && !participant.degraded ? participant.state.members.length : 1);
    this.#accuracy.addActuals(summary);
    for (const { key16, regions } of summary.resources)
      for (const { region, count } of regions) this.#guard.count(key16 + region, count);
    this.#signals.addActuals(summary);
    return this.#trends.add(summary).filter(({ key16 }) => !isFamily(key16));
  }

  /** Takes the time of this PoP. If its clock has been set back, all that waits for a later time begins anew. */
  #followClock(now: number): void {
    this.#history.now = now;
    this.#totals.history.now = now;
    if (!isInFuture(this.#history.newest(this.#options.self)?.to ?? now, now)) return;
    this.#reports = new ClusterReports();
    this.#guard = new NaiveGuard();
    this.#trends = this.#newTrends();
    this.#accuracy.abandonHorizons();
    this.#signals.abandon();
    this.#outlook.restored();
  }

  /** Adds hours of old logs. */
  addPast(summaries: readonly Summary[]): void {
    for (const summary of summaries) {
      this.#outlook.addPast(summary);
      this.#totals.add(flowsOfSummary(summary), summary.from, summary.to);
    }
  }

  /** Adds signals from outside the cluster. Returns how many were accepted. */
  addSignals(signals: readonly DemandSignal[], now: number): number {
    return signals.filter((signal) => this.#signals.add(signal, now, this.#expected)).length;
  }

  /** Hourly series to train the neural network. */
  trainingSeries(now: number): Series[] {
    return trainingSeries(this.#history, now);
  }

  /** The series that this PoP forecasts; see `Outlook.series`. */
  series(now: number): (() => DemandHistory | undefined)[] {
    return this.#outlook.series(
      now,
      (key16) => !this.#participant || this.#participant.isForecasterOf(key16),
    );
  }

  /** Forecasts all series for the next `prepare`. Lets other calls run in between. */
  async forecast({
    now,
    windowMs,
    network,
  }: Pick<DemandRequest, 'now' | 'windowMs' | 'network'>): Promise<void> {
    const request = {
      now,
      windowMs,
      horizonMs: this.#charter.horizonMs,
      level: LEVEL,
      ...(network && { network }),
    };
    const series = this.series(now);
    const forecasts: DemandForecast[] = [];
    for (const [i, read] of series.entries()) {
      if (i % BATCH === 0) {
        this.#progress.pending = series.length - i;
        await this.#seams.yieldTurn?.();
        if (this.#progress.pending === 0) return;
      }
      const history = read();
      if (history) forecasts.push(this.#outlook.forecast(history, request));
    }
    this.#progress.pending = 0;
    this.#progress.done += forecasts.length;
    this.#nextForecasts = forecasts;
  }

  /** Ends a `forecast` in progress without a result, so that other calls no longer take turns with it. */
  cancelForecast(): void {
    this.#progress.pending = 0;
  }

  /**
   * Ends an epoch: compares the last forecasts with actual demand and activates the new ones, for the next proposal.
   */
  prepare(input: EpochInput): EpochForecast {
    const { now, windowMs } = input;
    this.#epoch = input;
    this.#signals.evaluate(now);
    this.#reports.forget(now, windowMs);
    if (input.traffic) this.#totals.next(input.traffic, now, windowMs);
    const guarded = this.#guard.guard(this.#nextForecasts, now, this.#charter.horizonMs);
    this.#series = new Map(guarded.map((forecast) => [forecast.id, forecast]));
    this.#nextForecasts = [];
    this.#forecasts = this.#combined(now, windowMs);
    this.#accuracy.next(this.#forecasts, now, this.#charter.horizonMs);
    return {
      resources: this.#history.size,
      forecasts: this.#forecasts.length,
      plan: this.#hasAgreedPlan(input.at) ? undefined : this.#planLocally(input),
    };
  }

  /** Starts to take part in consensus, also when its actor restarts or a generation begins. */
  join(setup: ConsensusSetup): void {
    const view = () => this.#localForecast();
    this.#participant =
      this.#seams.participate?.(setup, view) ?? new Participant(this.#options.self, setup, view);
  }

  /** `now` is real, monotonic time; `at` Unix time. */
  step(input: ConsensusInput, now: number, at: number): readonly MachineEffect[] {
    return this.#recordDecision(this.#agreement().step(input, now), at);
  }

  /** Handles a consensus message from gossip. */
  receive(from: PopId, bytes: Uint8Array, now: number, at: number): MachineVerdict {
    const { verdict, effects } = this.#agreement().receive(from, bytes, now);
    return { verdict, effects: this.#recordDecision(effects, at) };
  }

  /**
   * Plans from the newest decision. Returns undefined if this PoP is not a member or does not know the active rules.
   */
  planAgreed(): PlanSummary | undefined {
    const participant = this.#participant;
    if (!participant?.hasPlan) return undefined;
    const { state } = participant;
    this.#plan = new Plan(state.vector, popsOf(state), this.#charter, this.#epoch?.shares);
    const charterDiffers = state.charter.version > 0 && state.charter.hash !== this.#charterHash;
    return this.#summary({ basis: 'agreed', height: state.height, charterDiffers });
  }

  status(): PlannerStatus {
    const { size, rings } = this.#history;
    return {
      resources: size,
      series: rings.size,
      historyBytes: rings.size * RING_BYTES + size * RESOURCE_BYTES,
      totals: this.#totals.regions,
      forecastAccuracy: this.#accuracy.rows(),
      forecasting: { ...this.#progress },
      signals: this.#signals.rows(),
      agreement: this.#participant?.status(),
    };
  }

  explain(key16: Key16, now: number): Explanation {
    const known = this.#history.get(key16);
    const decided = this.#participant?.resource(key16);
    const site = known?.site ?? decided?.agreed?.site;
    const own = this.#plan.pops.find(({ id }) => id === this.#options.self);
    const forecasts = this.#forecasts.filter((one) => one.key16 === key16);
    const expected = forecasts.map(({ region, forecast }) => ({ region, expected: forecast.mean }));
    const { regions, horizonMs } = this.#charter;
    return {
      demand: known && {
        size: known.size,
        requests: known.total,
        clients: this.#history.clients(known),
        regions: known.regions.map(({ region, total, last }) => ({ region, requests: total, last })),
        pops: known.pops.map(({ pop }) => pop),
      },
      forecasts: forecasts.map(({ forecast, region }) => ({
        ...forecast,
        region,
        recent: this.#history.series(key16, region, 'minute', now)?.values ?? [],
      })),
      borrowed: this.#outlook.completion(key16, regions, expected, { now, horizonMs }),
      timelines: this.#timelines(key16, now),
      decided,
      targets: (site === undefined ? [] : this.#plan.targetsOf(site)).map((one) => ({
        ...one,
        exclusion: own && exclusionOf(own, one, this.#charter),
      })),
    };
  }

  /** The resources of the plan with the most expected requests; with `pop`, a name or id, only those expected there. */
  listPlan(limit: number, pop?: string): PlanList {
    const plan = this.#plan;
    const id = plan.pops.find((one) => one.name === pop)?.id ?? pop;
    const resources = plan.resources
      .filter(({ key16 }) => !isFamily(key16))
      .map((resource) => ({ resource, requests: plan.requestsAt(resource) }))
      .filter(({ requests }) => id === undefined || requests.has(id as PopId));
    return {
      resources: resources.length,
      bytes: resources.reduce((sum, { resource }) => sum + sizeOfClass(resource.sizeClass), 0),
      listed: resources
        .map(({ resource, requests }) => ({
          key16: resource.key16,
          size: sizeOfClass(resource.sizeClass),
          expected: expectedRequests(resource) / 1000,
          targets: [...requests].sort((a, b) => b[1] - a[1]).map(([target]) => target),
        }))
        .sort((a, b) => b.expected - a.expected)
        .slice(0, limit),
    };
  }

  trending(now: number, limit: number, region: RegionId | undefined): Trending {
    return this.#trends.list(now, limit, region);
  }

  #timelines(key16: Key16, now: number): Timeline[] {
    const request = {
      now: this.#epoch?.now ?? now,
      windowMs: 0,
      horizonMs: this.#charter.horizonMs,
      level: LEVEL,
    };
    return (this.#history.get(key16)?.regions ?? []).map((demand) => {
      const active = this.#forecasts.find((one) => one.key16 === key16 && one.region === demand.region);
      return timelineOf(this.#history, key16, demand, active?.forecast, request);
    });
  }

  #agreement(): Participant {
    if (!this.#participant) throw new Error('planner: consensus not started');
    return this.#participant;
  }

  #recordDecision(effects: readonly MachineEffect[], at: number): readonly MachineEffect[] {
    if (effects.some(({ type }) => type === 'decided')) this.#decidedAt = at;
    return effects;
  }

  /** Forecasts of all series, raised by signals, and forecasts that are based on signals alone. */
  #combined(now: number, windowMs: number): RegionForecast[] {
    const forecasts = [...this.#series.values()].flatMap((forecast): RegionForecast[] => {
      const { key16, region } = pairOf(forecast.id);
      const resource = this.#history.get(key16);
      if (!resource) return [];
      const { site, size } = resource;
      return [
        { key16, site, size, region, forecast: this.#signals.applyUplift(forecast, key16, region, now) },
      ];
    });
    const signalled = this.#signals
      .forecasts({ now, windowMs, level: LEVEL }, (id) => this.#series.has(id))
      .map(({ key16, site, region, ...forecast }) => {
        const size = this.#history.get(key16)?.size ?? 0;
        return { key16, site, size, region, forecast };
      });
    return [...forecasts, ...signalled];
  }

  /** Whether to plan from a decision: while there are new ones, and for `DECISION_KEPT_MS` after the last. */
  #hasAgreedPlan(at: number): boolean {
    const participant = this.#participant;
    return (
      !!participant?.hasPlan && (!participant.degraded || Math.abs(at - this.#decidedAt) < DECISION_KEPT_MS)
    );
  }

  #planLocally({ now, members }: EpochInput): PlanSummary {
    // A partitioned PoP plans only for the clients of its own region.
    const isOwn = (region: RegionId) => !this.#participant || region === this.#options.region;
    const resources = this.#proposed().map(({ regions, ...resource }) => ({
      ...resource,
      regions: regions
        .filter(({ region }) => isOwn(region))
        .map(({ region, mean }) => ({ region, expected: mean })),
    }));
    this.#plan = new Plan(resources, this.#reports.pops(members, now), this.#charter, this.#epoch?.shares);
    return this.#summary({ basis: 'own', height: 0, charterDiffers: false });
  }

  #summary(how: Pick<PlanSummary, 'basis' | 'height' | 'charterDiffers'>): PlanSummary {
    const plan = this.#plan;
    const horizonS = this.#charter.horizonMs / 1_000;
    const { self } = this.#options;
    const served = Map.groupBy(
      plan.targets.filter((pair) => plan.sharesOf(pair).some(([pop]) => pop === self)),
      ({ site }) => site,
    );
    return {
      ...how,
      hash: plan.hash,
      forecasts: plan.resources.flatMap((resource): Forecast[] => {
        const { key16, site, sizeClass } = resource;
        const regions = served.get(site)?.map(({ region }) => region) ?? [this.#options.region];
        const expected = plan.requestsAt(resource).get(self) ?? this.#borrowed(resource, regions);
        return expected === 0 || isTotal(key16)
          ? []
          : [{ key16, site, size: sizeOfClass(sizeClass), rate: expected / 1_000 / horizonS }];
      }),
      totals: flowsOfTotals(plan.resources),
    };
  }

  /** The requests from those of the `regions` that have no forecast for a resource, thousandths. */
  #borrowed({ key16, regions: forecasts }: VectorResource, regions: readonly RegionId[]): number {
    const now = this.#epoch?.now ?? 0;
    return regions
      .filter((region) => !forecasts.some((one) => one.region === region))
      .reduce((sum, region) => sum + this.#outlook.borrowed(key16, region, forecasts, now), 0);
  }

  /** The forecast for this PoP's proposal. Undefined before the end of the first epoch. */
  #localForecast(): LocalForecast | undefined {
    const input = this.#epoch;
    if (!input) return undefined;
    const { at, window, windowMs } = input;
    const { storageFreeMiB: _, ...cap } = input.capacities;
    return {
      at,
      window,
      windowMs,
      cap,
      forecasts: this.#proposed(),
      observed: (key16, region, from, lengthMs) => this.#reports.observed(key16, region, from, lengthMs),
    };
  }

  #proposed() {
    return proposedResources([...this.#totals.peaks, ...this.#forecasts], (key16) =>
      this.#reports.shareOf(this.#history.get(key16)),
    );
  }

  /** Expected requests within the horizon, without signals. */
  readonly #expected: Expectation = (key16, region) => {
    const forecast = this.#series.get(key16 + region);
    if (forecast) return { requests: forecast.mean / 1000, first: false };
    const isKnown = this.#history.get(key16)?.regions.some((one) => one.region === region) ?? false;
    return { requests: (this.#usual(key16, region) * this.#charter.horizonMs) / 60_000, first: !isKnown };
  };

  /** Mean number of requests per minute since the first one. */
  #usual(key16: Key16, region: RegionId): number {
    const known = this.#history.get(key16);
    const one = known?.regions.find((demand) => demand.region === region);
    return one ? (one.total * 60_000) / Math.max(60_000, one.last - one.first) : 0;
  }
}
