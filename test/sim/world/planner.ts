import { Planner, type PlannerOptions } from '../../../forecasting/planner/planner.ts';
import type { PlannerHandle, PlannerThread } from '../../../forecasting/planner/thread.ts';
import { verifyByPop } from '../../../protocol/cluster/membership/pop-key.ts';
import { type ConsensusMessage, decodeConsensus } from '../../../protocol/consensus/agreement/messages.ts';
import type { LocalForecast } from '../../../protocol/consensus/decision/application.ts';
import {
  type ConsensusSeams,
  type MachineEffect,
  Participant,
} from '../../../protocol/consensus/decision/participant.ts';
import type { DecidedState } from '../../../protocol/consensus/decision/state.ts';
import { PresageError } from '../../../protocol/core/errors.ts';
import type { PopId } from '../../../protocol/core/ids.ts';
import type { ProcessLife } from './clock.ts';

/** Changes the forecast that a PoP proposes. */
export type ViewTampering = (view: LocalForecast) => LocalForecast;

export interface PlannerTamperings {
  readonly view?: ViewTampering | undefined;
  /** Called after each decision with the new state and the size of the demand history. */
  readonly decided?: ((state: DecidedState, historyBytes: number) => void) | undefined;
}

/** Wraps the real planner with the hooks of `PlannerTamperings`. */
class SimulatedPlanner {
  readonly #planner: Planner;
  readonly #tamperings: PlannerTamperings;
  #participant: Participant | undefined;

  constructor(options: PlannerOptions, tamperings: PlannerTamperings, seams: ConsensusSeams) {
    this.#tamperings = tamperings;
    this.#planner = new Planner(options, {
      participate: (setup, view) => {
        const tampered = () => {
          const honest = view();
          return honest && tamperings.view ? tamperings.view(honest) : honest;
        };
        this.#participant = new Participant(options.self, setup, tampered, seams);
        return this.#participant;
      },
    });
  }

  /** Calls a method of the planner and reports the decisions that it returns. */
  call(name: string | symbol, given: readonly unknown[]): unknown {
    const method = this.#planner[name as keyof Planner] as (...given: readonly unknown[]) => unknown;
    const result = method.apply(this.#planner, [...given]);
    if (name === 'step') this.#report(result as ReturnType<Planner['step']>);
    if (name === 'receive') this.#report((result as ReturnType<Planner['receive']>).effects);
    return result;
  }

  #report(effects: readonly MachineEffect[]): void {
    if (this.#participant && effects.some(({ type }) => type === 'decided'))
      this.#tamperings.decided?.(this.#participant.state, this.#planner.status().historyBytes);
  }
}

/** Caches of verified signatures and decoded broadcasts, which all simulated PoPs share to save time. */
export class SharedWork {
  readonly #decoded = new WeakMap<Uint8Array, ConsensusMessage | PresageError>();
  readonly #checked = new WeakMap<Uint8Array, Map<string, boolean>>();

  readonly decode = (bytes: Uint8Array): ConsensusMessage => {
    let known = this.#decoded.get(bytes);
    if (!known) {
      try {
        known = decodeConsensus(bytes);
      } catch (error) {
        if (!(error instanceof PresageError)) throw error;
        known = error;
      }
      this.#decoded.set(bytes, known);
    }
    if (known instanceof PresageError) throw known;
    return known;
  };

  readonly verify = (pop: PopId, message: Uint8Array, signature: Uint8Array): boolean => {
    const name = pop + Buffer.from(message).toString('latin1');
    const checked = this.#checked.get(signature) ?? new Map<string, boolean>();
    this.#checked.set(signature, checked);
    const known = checked.get(name);
    if (known !== undefined) return known;
    const holds = verifyByPop(pop, message, signature);
    checked.set(name, holds);
    return holds;
  };
}

/** A planner for one run of a PoP. It has no thread: calls return when the current event is over. */
export function simulatedPlanner(
  options: PlannerOptions,
  life: ProcessLife,
  { decode, verify }: SharedWork,
  tamperings: PlannerTamperings,
): PlannerThread {
  const planner = new SimulatedPlanner(options, tamperings, { decode, verify });
  const later =
    (name: string | symbol) =>
    async (...given: unknown[]) => {
      await undefined;
      return life.alive ? planner.call(name, given) : new Promise(() => undefined);
    };
  const methods = new Map<string | symbol, ReturnType<typeof later>>();
  const remote = new Proxy(planner, {
    get: (_target, name) => {
      // Otherwise `await` would treat the proxy as a promise.
      if (name === 'then') return undefined;
      const known = methods.get(name) ?? later(name);
      methods.set(name, known);
      return known;
    },
  });
  return {
    remote: remote as unknown as PlannerHandle,
    died: new Promise<never>(() => undefined),
    terminate: async () => undefined,
  };
}
