import { PresageError } from '../../core/errors.ts';
import type { Application, HeightContext, Included, Proposed, Transition } from '../agreement/steps.ts';
import type { Committees } from './committees.ts';
import { decodeProposal, type ForecastProposal, proposalBytesMax } from './proposal.ts';
import { buildProposal, type ProposalView } from './proposer.ts';
import type { ClusterTrust } from './roster.ts';
import { committeesOf, type DecidedState, knowsRules, RULES_KNOWN, rosterOf } from './state.ts';
import { decodeState, encodeState } from './state-codec.ts';
import { rulesWanted, transition } from './transition.ts';

/** The forecasts, request counts and capacities of this PoP. The rest of its proposal is derived from the state. */
export type LocalForecast = Omit<
  ProposalView,
  'rulesMin' | 'rulesMax' | 'operations' | 'isForecaster' | 'abstains'
>;

export interface ForecastApplicationOptions {
  readonly self: HeightContext['roster'][number];
  readonly trust: ClusterTrust;
  /** Returns the current forecast of this PoP; undefined if there is none yet, as after a start. */
  readonly view: (state: DecidedState, committees: Committees) => LocalForecast | undefined;
}

const EMPTY = new Uint8Array(0);

/** Connects consensus to forecasts: creates and validates proposals, and applies them to the state. */
export class ForecastApplication implements Application {
  readonly #options: ForecastApplicationOptions;
  // Caches of decoded bytes.
  readonly #states = new WeakMap<Uint8Array, DecidedState>();
  readonly #proposals = new WeakMap<Uint8Array, ForecastProposal | PresageError>();

  constructor(options: ForecastApplicationOptions) {
    this.#options = options;
  }

  /** Decodes a state. Throws `WIRE_*`. */
  stateOf(encoded: Uint8Array): DecidedState {
    return this.#states.getOrInsertComputed(encoded, () => decodeState(encoded));
  }

  /** Decodes an included proposal, for display. Undefined if it is empty. */
  proposalOf(body: Uint8Array): ForecastProposal | undefined {
    return this.#proposalOf(body, 1);
  }

  propose(context: HeightContext, operations: readonly Uint8Array[]): Proposed {
    const body = this.#bodyOf(context, operations);
    return { body, carried: this.#proposalOf(body, context.roster.length)?.operations ?? [] };
  }

  #bodyOf(context: HeightContext, operations: readonly Uint8Array[]): Uint8Array {
    const state = this.stateOf(context.state);
    if (!knowsRules(state)) return EMPTY;
    const { self, view } = this.#options;
    const committees = committeesOf(state);
    const own = view(state, committees);
    if (own === undefined && operations.length === 0) return EMPTY;
    return buildProposal(
      {
        ...(own ?? abstainingView(state, self)),
        rulesMin: RULES_KNOWN.min,
        rulesMax: rulesWanted(state, own?.at ?? state.clock.at),
        operations,
        isForecaster: (key16) => committees.includes(key16, self),
        abstains: own === undefined,
      },
      state,
      committees,
    );
  }

  validate(body: Uint8Array, { roster }: HeightContext): boolean {
    return body.length === 0 || this.#proposalOf(body, roster.length) !== undefined;
  }

  apply(context: HeightContext, included: readonly Included[]): Transition {
    const previous = this.stateOf(context.state);
    const proposals = included.map(({ slot, body }) => ({
      slot,
      proposal: this.#proposalOf(body, context.roster.length),
    }));
    const next = transition(previous, context.chain, proposals, this.#options.trust);
    const operations = proposals.flatMap(({ proposal }) => proposal?.operations ?? []);
    const state = encodeState(next);
    this.#states.set(state, next);
    const before = rosterOf(previous);
    const roster = rosterOf(next);
    const same = roster.length === before.length && roster.every((pop, slot) => pop === before[slot]);
    return { state, roster: same ? undefined : roster, operations };
  }

  /** Undefined if the body is empty or invalid. */
  #proposalOf(body: Uint8Array, size: number): ForecastProposal | undefined {
    if (body.length === 0) return undefined;
    let known = this.#proposals.get(body);
    if (known === undefined) {
      try {
        known = decodeProposal(body, proposalBytesMax(size));
      } catch (error) {
        if (!(error instanceof PresageError)) throw error;
        known = error;
      }
      this.#proposals.set(body, known);
    }
    return known instanceof PresageError ? undefined : known;
  }
}

/** A view without forecasts, for a proposal that only has operations. Clock and capacities stay as they were agreed. */
function abstainingView(state: DecidedState, self: HeightContext['roster'][number]): LocalForecast {
  const cap = state.members.find(({ pop }) => pop === self)?.cap;
  return {
    at: state.clock.at,
    window: state.clock.window,
    windowMs: state.clock.windowMs,
    cap: cap ?? { storageBudgetMiB: 0, fillKiBps: 0, load: 0, state: 'sick' },
    forecasts: [],
    observed: () => 0,
  };
}
