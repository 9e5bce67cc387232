/** A result that is there at once, or later. It can be awaited in both cases. */
export type Soon<T> = T | PromiseLike<T>;

type Step<From, To> = ((from: From) => Soon<To>) | null | undefined;

export const isLater = <T>(soon: Soon<T>): soon is PromiseLike<T> =>
  typeof (soon as Partial<PromiseLike<T>> | undefined)?.then === 'function';

/** Continues with a result as soon as it is there, which may be at once. `failed` gets only a later failure. */
export const after = <T, U>(
  soon: Soon<T>,
  next: (value: T) => Soon<U>,
  failed?: Step<unknown, U>,
): Soon<U> => (isLater(soon) ? soon.then(next, failed) : next(soon));

/**
 * A later result whose callbacks run in the call that settles it. A request that only passes through can then go from
 * one connection to the other without a promise or a microtask. Unlike a promise, it reports no unhandled failure.
 */
export class Eventual<T> implements PromiseLike<T> {
  #state: 'pending' | 'resolved' | 'rejected' = 'pending';
  #result: unknown;
  /** Most results have one callback. */
  #listener: (() => void) | undefined;

  /** Calls `start`, and turns what it throws into a later failure. */
  static of<T>(start: () => PromiseLike<T>): PromiseLike<T> {
    try {
      return start();
    } catch (error) {
      return Promise.reject(error);
    }
  }

  resolve(value: T): void {
    this.#settle('resolved', value);
  }

  reject(error: unknown): void {
    this.#settle('rejected', error);
  }

  // biome-ignore lint/suspicious/noThenProperty: callers may await it
  then<U = T, V = never>(next?: Step<T, U>, failed?: Step<unknown, V>): Eventual<U | V> {
    const following = new Eventual<U | V>();
    const earlier = this.#listener;
    const listener = () => {
      earlier?.();
      const step = (this.#state === 'resolved' ? next : failed) as Step<unknown, U | V>;
      if (step) following.#take(step, this.#result);
      else following.#settle(this.#state, this.#result);
    };
    if (this.#state === 'pending') this.#listener = listener;
    else listener();
    return following;
  }

  #take(step: (from: unknown) => Soon<T>, from: unknown): void {
    let result: Soon<T>;
    try {
      result = step(from);
    } catch (error) {
      this.reject(error);
      return;
    }
    if (!isLater(result)) this.resolve(result);
    else
      result.then(
        (value) => this.resolve(value),
        (error) => this.reject(error),
      );
  }

  #settle(state: 'pending' | 'resolved' | 'rejected', result: unknown): void {
    if (this.#state !== 'pending') return;
    const listener = this.#listener;
    this.#state = state;
    this.#result = result;
    this.#listener = undefined;
    listener?.();
  }
}
