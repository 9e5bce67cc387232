/** The methods of an object in a worker thread: each returns a promise. */
export type Remote<T> = {
  readonly [K in keyof T as T[K] extends (...args: never[]) => unknown ? K : never]: T[K] extends (
    ...args: infer A
  ) => infer R
    ? (...args: A) => Promise<Awaited<R>>
    : never;
};

/** A worker thread with the object that it exposes. */
export interface Thread<T> {
  /** When the thread exits, calls in progress and all later ones throw `WORKER_FAILED`. */
  readonly remote: Remote<T>;
  /** Never resolves. Throws `WORKER_FAILED` when the thread exits. */
  readonly died: Promise<never>;
  terminate(): Promise<void>;
}
