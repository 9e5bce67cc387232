import { PresageError } from '../../core/errors.ts';
import type { PopId } from '../../core/ids.ts';
import type { AgreedCapacities } from '../../demand/summary.ts';
import { quorumOf } from '../agreement/quorum.ts';
import { aggregate, agreedReading, type WeightedProposal } from './aggregation.ts';
import { ERA_HEIGHTS } from './committees.ts';
import { moveVector } from './demand-vector.ts';
import type { ForecastProposal } from './proposal.ts';
import { applyOperations, type ClusterTrust } from './roster.ts';
import { keyAfter } from './rotation.ts';
import {
  drawSample,
  isFresh,
  isTimely,
  NO_SAMPLES,
  nextSamples,
  observedForecasts,
  reweigh,
  scoresOf,
  type WindowSpan,
} from './scoring.ts';
import {
  committeesOf,
  type DecidedState,
  FALLING_CLOCK_RULES,
  knowsRules,
  refreshRangeAfter,
  type StateMember,
} from './state.ts';

// How proposals become a decision. Consensus only selects the proposals that count. These differ, because each PoP
// forecasts by itself, and a Byzantine PoP may propose anything. Every PoP must derive the same state from them: demand
// per resource and region, the members with their capacities, and the version of the charter.
//
// Four PoPs forecast 90, 100, 110 and 1,000,000 requests for a file. One may be Byzantine, so the lowest and the
// highest value are dropped. The weighted median of the rest is 100 at equal weights. Later, a sample of the forecasts
// is compared with actual demand, and inaccurate PoPs lose weight (`scoring.ts`).
//
// - A resource counts only if more PoPs list it than may be Byzantine, so these cannot invent demand.
// - Time is the median of the proposals' clocks. The local clock is never read. Under rules 1 it only rises.
//   Under rules 2 it also falls, when the clocks of most PoPs were ahead and have been corrected.
// - Any change to this computation needs a new version of the `rules`, or PoPs of different releases would diverge. It
//   takes effect once all included proposals have supported it for `RULES_HEIGHTS` heights.

/** Number of consecutive heights at which all PoPs must know the next rules before these take effect. */
const RULES_HEIGHTS = 10;
/** Lead of the agreed clock over the proposals above which it falls, ms. Smaller ones pass by themselves. */
const SET_BACK_MS = 120_000;

/**
 * Returns the highest rules that a PoP supports in a proposal of the time `at`. Earlier releases cannot vote under rules
 * 2, so a cluster takes them only when it needs them.
 */
export const rulesWanted = ({ rules, clock }: DecidedState, at: number): number =>
  clock.at - at > SET_BACK_MS ? FALLING_CLOCK_RULES : rules.version;

/** A proposal that counts; undefined for an empty body, which only shows that its PoP is online. */
export interface IncludedProposal {
  readonly slot: number;
  readonly proposal: ForecastProposal | undefined;
}

interface MemberProposal extends WeightedProposal {
  readonly pop: PopId;
}

/**
 * Computes the state after a height from the previous state and the included proposals. Pure, uses only integers, and
 * does not depend on the order of `included`, so every PoP gets the same bytes. Changes of roster, charter and rules
 * take effect at the next height.
 *
 * @param chain hash of the previous header, 64 hex digits
 */
export function transition(
  previous: DecidedState,
  chain: string,
  included: readonly IncludedProposal[],
  trust: ClusterTrust,
): DecidedState {
  if (!knowsRules(previous)) {
    throw new PresageError('WIRE_SCHEMA', `state: unknown rules ${previous.rules.version}`);
  }
  const height = previous.height + 1;
  const { maxFaulty } = quorumOf(previous.members.length);
  const bySlot = new Map(included.map((one) => [one.slot, one.proposal]));
  const all = previous.members.flatMap(({ pop, weight }, slot): MemberProposal[] => {
    const proposal = bySlot.get(slot);
    return proposal === undefined ? [] : [{ slot, pop, weight, proposal }];
  });
  const now = windowOf(all, maxFaulty);
  // Forecasts for another window get the lowest weight. Ignoring them would let late PoPs escape their score.
  const proposals = all.map((one) =>
    now === undefined || isTimely(one.proposal, now) ? one : { ...one, weight: 1 },
  );
  const committees = committeesOf(previous);
  const agreed = aggregate(proposals, committees);
  const at = agreedReading(proposals, maxFaulty, (proposal) => proposal.at) ?? previous.clock.at;
  const isSetBack = previous.rules.version >= FALLING_CLOCK_RULES && previous.clock.at - at > SET_BACK_MS;
  const floor = isSetBack ? { at: 0, window: 0 } : previous.clock;
  // Samples of windows in the future would never become due.
  const samples = isSetBack ? NO_SAMPLES : previous.samples;
  const [due] = samples;
  const scores = scoresOf(due, now !== undefined && isFresh(due, now) ? observedForecasts(due, agreed) : []);
  const clock = {
    at: Math.max(floor.at, at),
    window: Math.max(floor.window, now?.window ?? 0),
    windowMs: now?.windowMs ?? previous.clock.windowMs,
  };
  const members = membersAfter(previous, new Set(bySlot.keys()), proposals, scores);
  const operations = proposals.flatMap(({ proposal }) => proposal.operations);
  // With too few proposals, a resource that none of them lists may still have demand, so nothing is refreshed.
  const known = refreshRangeAfter(previous, committees);
  const range = now === undefined ? { ...known, end: known.first } : known;
  return {
    rules: rulesAfter(previous.rules, proposals),
    height,
    seeds: (height - 1) % ERA_HEIGHTS === 0 ? [previous.seeds[1], chain] : previous.seeds,
    clock,
    vector: moveVector(previous.vector, agreed, range),
    refreshFrom: now === undefined ? previous.refreshFrom : keyAfter(previous.vector, range),
    samples:
      now === undefined
        ? samples
        : nextSamples(samples, now, () => drawSample(proposals, agreed, committees, chain, now)),
    ...applyOperations({ ...previous, members, clock, height }, operations, trust),
  };
}

/** The members with their new weights, capacities and absences. Operations may still change them. */
function membersAfter(
  previous: DecidedState,
  included: ReadonlySet<number>,
  proposals: readonly MemberProposal[],
  scores: ReadonlyMap<PopId, number>,
): StateMember[] {
  const byPop = new Map(proposals.map(({ pop, proposal }) => [pop, proposal]));
  return previous.members.map((member, slot) => {
    const proposal = byPop.get(member.pop);
    const score = scores.get(member.pop);
    const isPenalized = member.penaltyUntil > previous.height + 1;
    const weight = score === undefined ? member.weight : reweigh(member.weight, score);
    return {
      ...member,
      missed: included.has(slot) ? 0 : member.missed + 1,
      weight: isPenalized ? 1 : weight,
      cap: proposal === undefined ? member.cap : capped(proposal.cap, member),
      age: proposal === undefined ? member.age + 1 : 0,
    };
  });
}

/** The window that most PoPs forecast; undefined if there are too few proposals. */
function windowOf(proposals: readonly WeightedProposal[], maxFaulty: number): WindowSpan | undefined {
  const window = agreedReading(proposals, maxFaulty, (proposal) => proposal.window);
  const windowMs = agreedReading(proposals, maxFaulty, (proposal) => proposal.windowMs);
  return window === undefined || windowMs === undefined || windowMs < 1 ? undefined : { window, windowMs };
}

/** Limits the capacities that a PoP reports to those of its certificate, where 0 means no limit. */
function capped(
  cap: AgreedCapacities,
  { storageCeilingMiB, fillCeilingKiBps }: StateMember,
): AgreedCapacities {
  const within = (value: number, ceiling: number) => (ceiling > 0 ? Math.min(value, ceiling) : value);
  return {
    ...cap,
    storageBudgetMiB: within(cap.storageBudgetMiB, storageCeilingMiB),
    fillKiBps: within(cap.fillKiBps, fillCeilingKiBps),
  };
}

/** Activates the next rules after all included PoPs have known them for `RULES_HEIGHTS` heights. */
function rulesAfter(
  { version, streak }: DecidedState['rules'],
  proposals: readonly WeightedProposal[],
): DecidedState['rules'] {
  const next = version + 1;
  const all =
    proposals.length > 0 && proposals.every(({ proposal: p }) => p.rulesMin <= next && next <= p.rulesMax);
  if (!all) return { version, streak: 0 };
  return streak + 1 >= RULES_HEIGHTS ? { version: next, streak: 0 } : { version, streak: streak + 1 };
}
