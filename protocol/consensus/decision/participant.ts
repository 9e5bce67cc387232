import { createPrivateKey } from 'node:crypto';
import type { Founder } from '../../cluster/membership/founders.ts';
import type { TrustAnchor } from '../../cluster/membership/genesis.ts';
import { FIRST_GENERATION } from '../../cluster/membership/members.ts';
import { verifyByPop } from '../../cluster/membership/pop-key.ts';
import { sign } from '../../core/ed25519.ts';
import type { Key16, PopId, RegionId } from '../../core/ids.ts';
import type { GossipVerdict } from '../../core/ports/gossip.ts';
import { seededRandom } from '../../core/ports/random.ts';
import { Consensus } from '../agreement/agreement.ts';
import type {
  ConsensusEffect,
  ConsensusInput,
  ConsensusOptions,
  ConsensusRecords,
  Decided,
  Included,
} from '../agreement/steps.ts';
import { ForecastApplication, type LocalForecast } from './application.ts';
import type { Committees } from './committees.ts';
import { type Decision, decisionOf } from './decision.ts';
import type { ForecastProposal, ProposedRegion } from './proposal.ts';
import { chainIdOf, type LaterGeneration } from './roster.ts';
import { committeesOf, type DecidedState, genesisState, knowsRules, nextCommitteesOf } from './state.ts';
import { encodeState } from './state-codec.ts';

/** Settings and stored state with which a PoP takes part in consensus. */
export interface ConsensusSetup extends TrustAnchor {
  /** Undefined for the generation of the founders. */
  readonly generation?: LaterGeneration | undefined;
  /** The members before height 1, the same at every PoP. */
  readonly founders: readonly Founder[];
  /** This PoP's Ed25519 key: PKCS #8, DER. */
  readonly privateKey: Uint8Array;
  readonly epochMs: number;
  /** All records on disk. */
  readonly records: ConsensusRecords;
  /** Seed of the random jitter. */
  readonly seed: number;
}

/** An effect for the actor to perform. Decisions are reduced to their summary. */
export type MachineEffect =
  Exclude<ConsensusEffect, { type: 'decided' }> | { readonly type: 'decided'; readonly decision: Decision };

export interface MachineVerdict {
  readonly verdict: GossipVerdict;
  readonly effects: readonly MachineEffect[];
}

/** A member as decided. */
export interface DecidedMember {
  readonly pop: PopId;
  readonly name: string;
  readonly region: RegionId;
  /** Weight of its forecasts, 1 … 1000. */
  readonly weight: number;
  /** Number of consecutive heights without inclusion. */
  readonly missed: number;
  /** Set while it is penalized for signing two proposals for one height. */
  readonly isPenalized?: true;
}

export interface ConsensusStatus {
  /** The last decision; undefined before the first. */
  readonly decision: Decision | undefined;
  readonly members: readonly DecidedMember[];
  /** Whether this PoP votes at the active height. */
  readonly voting: boolean;
  readonly degraded: boolean;
  readonly diverged: boolean;
  readonly rules: number;
  /** Number of resources in the decided state. */
  readonly resources: number;
  /** Size of the encoded state, bytes. */
  readonly stateBytes: number;
}

/** The decision on one resource, with the proposals that led to it. */
export interface DecidedResource {
  readonly height: number;
  readonly hash: string;
  /** The proposals that counted. `regions` is undefined if the PoP did not list the resource. */
  readonly proposals: readonly {
    readonly pop: PopId;
    readonly weight: number;
    readonly resources: number;
    readonly regions: readonly ProposedRegion[] | undefined;
  }[];
  /** Smoothed demand by region; undefined if the decision does not list the resource. */
  readonly agreed: DecidedState['vector'][number] | undefined;
}

/** Replacements for the simulator, which checks a signature and decodes a broadcast only once for all PoPs. */
export type ConsensusSeams = Partial<Pick<ConsensusOptions, 'verify' | 'decode'>>;

/** Takes part in consensus on forecasts for one PoP, and keeps the newest decision. */
export class Participant {
  readonly #self: PopId;
  readonly #generation: number;
  readonly #application: ForecastApplication;
  readonly #machine: Consensus;
  #decided: Decided | undefined;
  #state: DecidedState;
  #committees: Committees;
  #next: Committees;

  /** `view` returns the current forecast of this PoP; undefined if there is none yet, as after a start. */
  constructor(
    self: PopId,
    setup: ConsensusSetup,
    view: (state: DecidedState) => LocalForecast | undefined,
    seams: ConsensusSeams = {},
  ) {
    const { genesis, generation, operatorKey, founders, epochMs, records, seed } = setup;
    this.#self = self;
    this.#generation = (generation ?? FIRST_GENERATION).number;
    const key = createPrivateKey({ key: Buffer.from(setup.privateKey), format: 'der', type: 'pkcs8' });
    const verify = seams.verify ?? verifyByPop;
    this.#application = new ForecastApplication({
      self,
      trust: { genesis, generation, operatorKey, verify },
      view,
    });
    // The charter is decided later, by an operation, so that PoPs with different versions start from the same state.
    this.#state = genesisState(chainIdOf(setup), founders);
    this.#committees = committeesOf(this.#state);
    this.#next = nextCommitteesOf(this.#state);
    this.#machine = new Consensus({
      self,
      genesis: chainIdOf(setup),
      founders: founders.map(({ certificate }) => certificate.pop),
      genesisState: encodeState(this.#state),
      application: this.#application,
      sign: (message) => sign(message, key),
      verify,
      random: seededRandom(seed),
      epochMs,
      records,
      ...(seams.decode && { decode: seams.decode }),
    });
  }

  get state(): DecidedState {
    return this.#state;
  }

  get decision(): Decision | undefined {
    return this.#decided && decisionOf(this.#decided, this.#state, this.#self, this.#generation);
  }

  get degraded(): boolean {
    return this.#machine.degraded;
  }

  /** Whether there is a decision by known rules in which this PoP is a member. */
  get hasPlan(): boolean {
    return (
      this.#decided !== undefined &&
      knowsRules(this.#state) &&
      this.#state.members.some(({ pop }) => pop === this.#self)
    );
  }

  /** Whether this PoP forecasts a key in this era or the next. It starts one era early, to gain experience. */
  isForecasterOf(key16: Key16): boolean {
    return this.#committees.includes(key16, this.#self) || this.#next.includes(key16, this.#self);
  }

  /** `now` is real, monotonic time in ms. */
  step(input: ConsensusInput, now: number): MachineEffect[] {
    return this.#machine.step(input, now).map((effect) => this.#record(effect));
  }

  receive(from: PopId, bytes: Uint8Array, now: number): MachineVerdict {
    const { verdict, effects } = this.#machine.receive(from, bytes, now);
    return { verdict, effects: effects.map((effect) => this.#record(effect)) };
  }

  status(): ConsensusStatus {
    const { members, rules, vector } = this.#state;
    return {
      decision: this.decision,
      members: members.map(({ pop, name, region, weight, missed, penaltyUntil }) => ({
        pop,
        name,
        region,
        weight,
        missed,
        ...(penaltyUntil > this.#state.height && { isPenalized: true as const }),
      })),
      voting: this.#machine.voting,
      degraded: this.#machine.degraded,
      diverged: this.#machine.diverged,
      rules: rules.version,
      resources: vector.length,
      stateBytes: this.#decided?.state.length ?? 0,
    };
  }

  resource(key16: Key16): DecidedResource | undefined {
    const { decision } = this;
    if (!decision) return undefined;
    const agreed = this.#state.vector.find((one) => one.key16 === key16);
    const weights = new Map(this.#state.members.map(({ pop, weight }) => [pop, weight]));
    return {
      height: decision.height,
      hash: decision.hash,
      proposals: this.proposals().map(({ pop, proposal }) => ({
        pop,
        weight: weights.get(pop) ?? 0,
        resources: proposal?.resources.length ?? 0,
        regions: proposal?.resources.find((one) => one.key16 === key16)?.regions,
      })),
      agreed,
    };
  }

  /** The proposals that counted for the newest decision; none if the decision came from a peer. */
  proposals(): { readonly pop: PopId; readonly proposal: ForecastProposal | undefined }[] {
    const included: readonly Included[] = this.#decided?.included ?? [];
    return included.map(({ proposer, body }) => ({
      pop: proposer,
      proposal: this.#application.proposalOf(body),
    }));
  }

  /** Keeps the state of a new decision. */
  #record(effect: ConsensusEffect): MachineEffect {
    if (effect.type !== 'decided') return effect;
    this.#decided = effect.decided;
    this.#state = this.#application.stateOf(effect.decided.state);
    this.#committees = committeesOf(this.#state);
    this.#next = nextCommitteesOf(this.#state);
    return {
      type: 'decided',
      decision: decisionOf(effect.decided, this.#state, this.#self, this.#generation),
    };
  }
}
