import { hash } from 'node:crypto';
import { type CharterTerms, NO_CHARTER } from '../../cluster/charter/terms.ts';
import type { Certificate } from '../../cluster/membership/certificate.ts';
import type { Founder } from '../../cluster/membership/founders.ts';
import type { Genesis } from '../../cluster/membership/genesis.ts';
import type { Key16, PopId, RegionId } from '../../core/ids.ts';
import { byBytes } from '../../core/math/integers.ts';
import type { AgreedCapacities } from '../../demand/summary.ts';
import { Committees } from './committees.ts';
import type { RefreshRange, VectorResource } from './demand-vector.ts';
import { FIRST_KEY, nextRange } from './rotation.ts';
import { NO_SAMPLES, type Samples, WEIGHT_MAX } from './scoring.ts';

/** First and last version of the transition rules that this program knows. */
export const RULES_KNOWN = { min: 1, max: 2 } as const;
/** Version of the rules from which on the agreed clock also falls. */
export const FALLING_CLOCK_RULES = 2;
/** Weight of a PoP that has not been scored yet. */
export const FIRST_WEIGHT = WEIGHT_MAX / 2;

/** A member of the cluster, as agreed. */
export interface StateMember {
  readonly pop: PopId;
  readonly name: string;
  readonly region: RegionId;
  /** SHA-256 of the certificate, 64 hex digits. */
  readonly certificate: string;
  readonly storageCeilingMiB: number;
  readonly fillCeilingKiBps: number;
  readonly notBefore: number;
  readonly expiry: number;
  /** Number of consecutive heights without inclusion. After too many, the PoP is evicted. */
  readonly missed: number;
  /** Weight of its forecasts, 1 … 1000. */
  readonly weight: number;
  /** Height up to which the weight is 1 because the PoP signed two proposals; 0 for none. */
  readonly penaltyUntil: number;
  /** The last reported capacities, within the limits of the certificate; undefined before the first proposal. */
  readonly cap: AgreedCapacities | undefined;
  /** Number of heights since the last proposal. */
  readonly age: number;
}

/** The agreed state, from which every PoP derives the same plan. Every list is sorted strictly by its key. */
export interface DecidedState {
  readonly rules: {
    readonly version: number;
    /** Number of consecutive heights at which all included PoPs knew the next version. */
    readonly streak: number;
  };
  readonly height: number;
  readonly charter: CharterTerms;
  /** Chain hashes that determine the committees of this era and of the next. */
  readonly seeds: readonly [current: string, next: string];
  readonly clock: {
    /** Real time, Unix ms. It falls only under `FALLING_CLOCK_RULES`. */
    readonly at: number;
    /** Demand time at which the window of the newest forecasts begins, and its length, ms. */
    readonly window: number;
    readonly windowMs: number;
  };
  /** In slot order, which is by id. */
  readonly members: readonly StateMember[];
  /** PoPs that the operator has revoked, and the version of that list. */
  readonly banned: { readonly version: number; readonly pops: readonly PopId[] };
  readonly vector: readonly VectorResource[];
  /** The next refresh begins with this key or, if the vector does not have it, the next greater one. */
  readonly refreshFrom: Key16;
  readonly samples: Samples;
}

/** A new member. `signed`: the encoded certificate. */
export function memberOf(certificate: Certificate, signed: Uint8Array, missed: number): StateMember {
  const { pop, name, region, storageCeilingMiB, fillCeilingKiBps, notBefore, expiry } = certificate;
  return {
    pop,
    name,
    region,
    certificate: hash('sha256', signed),
    storageCeilingMiB,
    fillCeilingKiBps,
    notBefore,
    expiry,
    missed,
    weight: FIRST_WEIGHT,
    penaltyUntil: 0,
    cap: undefined,
    age: 0,
  };
}

/** The state before height 1. All PoPs must create it from the same founders and terms. */
export function genesisState(
  genesis: Genesis,
  founders: readonly Founder[],
  charter: CharterTerms = NO_CHARTER,
): DecidedState {
  const members = new Map(
    founders.map(({ certificate, signed }) => [certificate.pop, memberOf(certificate, signed, 0)]),
  );
  return {
    rules: { version: RULES_KNOWN.min, streak: 0 },
    height: 0,
    charter,
    seeds: [genesis, genesis],
    clock: { at: 0, window: 0, windowMs: 1 },
    members: [...members.values()].sort((a, b) => byBytes(a.pop, b.pop)),
    banned: { version: 0, pops: [] },
    vector: [],
    refreshFrom: FIRST_KEY,
    samples: NO_SAMPLES,
  };
}

/** Whether this program knows the active rules. If not, its PoP must not vote, and must report this. */
export const knowsRules = ({ rules }: DecidedState): boolean =>
  rules.version >= RULES_KNOWN.min && rules.version <= RULES_KNOWN.max;

export const rosterOf = ({ members }: DecidedState): PopId[] => members.map(({ pop }) => pop);

/** Which PoPs forecast which key at the next height. */
export const committeesOf = (state: DecidedState): Committees =>
  new Committees(rosterOf(state), state.seeds[0], state.charter.committee);

/**
 * The committees of the next era, if the roster stays the same. Their members begin to forecast now, to gain
 * experience.
 */
export const nextCommitteesOf = (state: DecidedState): Committees =>
  new Committees(rosterOf(state), state.seeds[1], state.charter.committee);

/** The resources that are refreshed at the next height. */
export const refreshRangeAfter = (state: DecidedState, committees: Committees): RefreshRange =>
  nextRange(state.vector, state.refreshFrom, state.members.length, committees.size);
