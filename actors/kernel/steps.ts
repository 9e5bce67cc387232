import { coded, PresageError } from '../../protocol/core/errors.ts';
import type { ActorContext } from './actor.ts';

/**
 * Work of an actor that waits several times. It reads like an `async` function, with `yield* wait(promise)` for `await`.
 * But it continues through the mailbox, so it may change the actor's state, and it ends with the behavior.
 */
export type Steps<T = void> = Generator<Promise<unknown>, T, unknown>;

/** Lets the actor handle other messages until `work` settles. Throws a `PresageError` if it rejects. */
export function* wait<T>(work: Promise<T>): Steps<T> {
  return (yield work) as T;
}

/** Runs `steps` up to their first `wait`, and resolves to their result. If they throw, the actor fails. */
export function begin<T>(context: Pick<ActorContext<never>, 'pipe'>, steps: Steps<T>): Promise<T> {
  const { promise, resolve } = Promise.withResolvers<T>();
  const follow = (step: IteratorResult<Promise<unknown>, T>): void => {
    if (step.done) {
      resolve(step.value);
      return;
    }
    const settled = step.value.then(
      (value) => () => steps.next(value),
      (error: unknown) => () => steps.throw(coded(error)),
    );
    context.pipe(settled, (resume) => follow(resume()));
  };
  follow(steps.next());
  return promise;
}

/** Delay after a round that threw a `PresageError`, real ms. */
const RETRY_MS = 60_000;

export interface RoutineSpec<M> {
  /** Subject of the log line for a round that throws a `PresageError`. Any other error fails the actor. */
  readonly name: string;
  /** The message of the timer. The actor calls `run` when it receives it. */
  readonly message: M;
  /** Returns the delay until the next round, real ms. */
  round(): Steps<number>;
}

/** Runs the rounds of a recurring task in an actor, never two at the same time. The first one starts with `wake`. */
export class Routine<M> {
  readonly #context: Pick<ActorContext<M>, 'pipe' | 'schedule' | 'log'>;
  readonly #spec: RoutineSpec<M>;
  #cancelTimer: (() => void) | undefined;
  #state: 'idle' | 'running' | 'woken' | 'closed' = 'idle';

  constructor(context: Pick<ActorContext<M>, 'pipe' | 'schedule' | 'log'>, spec: RoutineSpec<M>) {
    this.#context = context;
    this.#spec = spec;
  }

  /** Starts a round soon, or right after the current one. */
  wake(): void {
    if (this.#state === 'idle') this.#schedule(0);
    else if (this.#state === 'running') this.#state = 'woken';
  }

  run(): void {
    if (this.#state === 'idle') void this.begin(this.#round());
  }

  /** Like the function `begin`, but the steps end with `close`. */
  begin<T>(steps: Steps<T>): Promise<T> {
    const pipe: ActorContext<M>['pipe'] = (work, handle) =>
      this.#context.pipe(work, (result) => this.#state === 'closed' || handle?.(result));
    return begin({ pipe }, steps);
  }

  close(): void {
    this.#state = 'closed';
    this.#cancelTimer?.();
  }

  *#round(): Steps {
    this.#cancelTimer?.();
    this.#state = 'running';
    let delayMs = RETRY_MS;
    try {
      delayMs = yield* this.#spec.round();
    } catch (error) {
      if (!(error instanceof PresageError)) throw error;
      this.#context.log.error(`${this.#spec.name} failed`, { error });
    }
    this.#ended(delayMs);
  }

  #ended(delayMs: number): void {
    if (this.#state === 'closed') return;
    this.#schedule(this.#state === 'woken' ? 0 : Math.max(0, delayMs));
    this.#state = 'idle';
  }

  #schedule(delayMs: number): void {
    this.#cancelTimer?.();
    this.#cancelTimer = this.#context.schedule(delayMs, this.#spec.message);
  }
}
