import type { VectorRegion } from '../../protocol/consensus/decision/demand-vector.ts';
import type { ConsensusStatus, DecidedResource } from '../../protocol/consensus/decision/participant.ts';
import type { Key16, PopId, RegionId } from '../../protocol/core/ids.ts';
import type { Flow, FlowShares } from '../../protocol/demand/flows.ts';
import type { RequestedSeries } from '../../protocol/demand/history.ts';
import type { Capacities } from '../../protocol/demand/summary.ts';
import type { Forecast } from '../../protocol/placement/replica-utility.ts';
import type { Exclusion, Targets } from '../../protocol/placement/targets.ts';
import type { AccuracyChanges, AccuracyRow, AccuracyTally } from '../demand/accuracy.ts';
import type { DemandForecast } from '../demand/history.ts';
import type { Timeline } from '../demand/timeline.ts';
import type { SignalRow } from '../signals/signals.ts';
import type { RegionTotals } from './totals.ts';

/** Messages between the actors and the planner, which runs in a thread of its own. */

/** A member of the cluster, from its certificate. */
export interface PlannerMember {
  readonly id: PopId;
  readonly name: string;
  readonly region: RegionId;
}

/** The end of a window. */
export interface EpochInput {
  /** Demand time, Unix ms. */
  readonly now: number;
  /** Real time, Unix ms. */
  readonly at: number;
  /** Demand time at which the next window began, the same at every PoP, and its length. */
  readonly window: number;
  readonly windowMs: number;
  readonly capacities: Capacities;
  readonly members: readonly PlannerMember[];
  /** Traffic of the cluster in the window, per second of demand time, if it was measured. */
  readonly traffic?: readonly Flow[] | undefined;
  /** The upcoming shares of the router. */
  readonly shares?: readonly FlowShares[];
}

/** Summary of a new plan for the actors. */
export interface PlanSummary {
  /** `own` if there is no decision from which to plan. */
  readonly basis: 'agreed' | 'own';
  /** Height of the decision, 0 for none. */
  readonly height: number;
  readonly hash: string;
  /** Expected requests at this PoP. */
  readonly forecasts: readonly Forecast[];
  /** The peak traffic of the next minutes, per second of demand time. */
  readonly totals: readonly Flow[];
  /** Whether the decision was made under another charter than that of this PoP. */
  readonly charterDiffers: boolean;
}

/** Result of an epoch before its decision. */
export interface EpochForecast {
  readonly resources: number;
  readonly forecasts: number;
  /** This PoP's own plan, if there is no decision from which to plan. */
  readonly plan: PlanSummary | undefined;
}

/** A resource with its expected requests. */
export interface PlannedResource {
  readonly key16: Key16;
  readonly size: number;
  /** Expected requests from all regions over the horizon. */
  readonly expected: number;
  /** The PoPs that receive them, the one with most requests first. */
  readonly targets: readonly PopId[];
}

export interface PlanList {
  /** Number of resources in the plan, and their total size. */
  readonly resources: number;
  readonly bytes: number;
  readonly listed: readonly PlannedResource[];
}

/** The planner's state in the database, without the rows of its history. */
export interface SavedState {
  readonly windows: readonly [PopId, number, number][];
  readonly accuracy: readonly AccuracyTally[];
  /** Trust in the sources of signals. */
  readonly signals: unknown;
}

/** Changes since the last call, for the database, without the rows of the history. */
export interface Changes {
  readonly gone: readonly Key16[];
  readonly requested: readonly RequestedSeries[];
  readonly windows: readonly [PopId, number, number][];
  readonly accuracy: AccuracyChanges;
  readonly signals: unknown;
}

export interface PlannerStatus {
  readonly resources: number;
  readonly series: number;
  /** Estimated memory of the history. */
  readonly historyBytes: number;
  readonly totals: readonly RegionTotals[];
  readonly forecastAccuracy: readonly AccuracyRow[];
  /** Number of series that are not forecast yet in this epoch, and of forecasts since the thread started. */
  readonly forecasting: { readonly pending: number; readonly done: number };
  /** The accuracy of each source of signals. */
  readonly signals: readonly SignalRow[];
  /** Undefined if the cluster has no founders, and hence no consensus. */
  readonly agreement: ConsensusStatus | undefined;
}

/** Requests that all PoPs reported for a resource. */
export interface PlannerDemand {
  readonly size: number;
  readonly requests: number;
  /** Estimated number of client networks that sent them. */
  readonly clients: number;
  readonly regions: readonly {
    readonly region: RegionId;
    readonly requests: number;
    readonly last: number;
  }[];
  readonly pops: readonly PopId[];
}

/** The target PoPs for a region, and the reason why this PoP is not among them. */
export interface ExplainedTargets extends Targets {
  readonly exclusion: Exclusion | undefined;
}

export interface Explanation {
  /** Undefined if no PoP reported a request. */
  readonly demand: PlannerDemand | undefined;
  readonly forecasts: readonly (DemandForecast & {
    readonly region: RegionId;
    readonly recent: readonly number[];
  })[];
  /** Forecasts for the other regions, from their shares in the demand for similar resources. */
  readonly borrowed: readonly VectorRegion[];
  /** One entry for each region with requests. */
  readonly timelines: readonly Timeline[];
  readonly decided: DecidedResource | undefined;
  /** One entry for each region with expected requests for the resource's site. */
  readonly targets: readonly ExplainedTargets[];
}
