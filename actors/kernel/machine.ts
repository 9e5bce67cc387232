import type { ActorContext } from './actor.ts';

interface Typed {
  readonly type: string;
}

/**
 * Result of starting an effect. If it resolves to an input, the machine receives that input. If it rejects, the actor
 * fails.
 */
// biome-ignore lint/suspicious/noConfusingVoidType: work without a result is a `Promise<void>`
type Outcome<Input> = void | Promise<Input | void>;

/** One function for each type of effect. */
export type Performers<Input, Effect extends Typed> = {
  readonly [T in Effect['type']]: (effect: Extract<Effect, { type: T }>) => Outcome<Input>;
};

export interface MachineSpec<Input, Effect extends Typed> {
  /** A machine in another thread returns promises, which must resolve in the order of the inputs. */
  step(input: Input): readonly Effect[] | Promise<readonly Effect[]>;
  readonly perform: Performers<Input, Effect>;
}

/**
 * Runs a pure state machine inside an actor: passes inputs to it, performs its effects, and feeds their outcomes back
 * through the mailbox. It never blocks the mailbox, neither for an effect nor for a machine in another thread.
 */
export class MachineShell<Input extends Typed, Effect extends Typed> {
  readonly #context: Pick<ActorContext<never>, 'pipe'>;
  readonly #spec: MachineSpec<Input, Effect>;
  readonly #inProgress = new Map<Promise<unknown>, Effect['type']>();

  constructor(context: Pick<ActorContext<never>, 'pipe'>, spec: MachineSpec<Input, Effect>) {
    this.#context = context;
    this.#spec = spec;
  }

  /** Passes an input to the machine. Calls `started` when its effects have been started. */
  step(input: Input, started?: () => void): void {
    const perform = (effects: readonly Effect[]) => {
      this.perform(effects);
      started?.();
    };
    const effects = this.#spec.step(input);
    if (effects instanceof Promise) this.#context.pipe(effects, perform);
    else perform(effects);
  }

  /** Starts effects in order. Use it for those that a machine returns together with a gossip verdict. */
  perform(effects: readonly Effect[]): void {
    for (const effect of effects) {
      const type: Effect['type'] = effect.type;
      // TypeScript cannot see that the type of an effect selects the matching function.
      const work = this.#spec.perform[type](effect as Extract<Effect, { type: typeof type }>);
      if (!work) continue;
      this.#inProgress.set(work, type);
      this.#context.pipe(work, (input) => {
        this.#inProgress.delete(work);
        if (input) this.step(input);
      });
    }
  }

  /** Resolves when all effects of this type that are in progress now have ended. */
  async settled(type: Effect['type']): Promise<void> {
    await Promise.allSettled([...this.#inProgress].flatMap(([work, its]) => (its === type ? [work] : [])));
  }
}
