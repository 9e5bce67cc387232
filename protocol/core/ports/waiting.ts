import { PresageError } from '../errors.ts';
import type { Clock } from './clock.ts';

/** Runs `work` for the items in their order, `limit` at a time. After an error, starts no more, and throws it at the end. */
export async function forEachOf<T>(
  items: readonly T[],
  limit: number,
  work: (item: T, index: number) => Promise<void>,
): Promise<void> {
  const queue = items.entries();
  const errors: unknown[] = [];
  const worker = async () => {
    for (const [index, item] of queue) {
      await work(item, index).catch((error: unknown) => errors.push(error));
      if (errors.length > 0) return;
    }
  };
  await Promise.all(Array.from({ length: Math.min(limit, items.length) }, worker));
  if (errors.length > 0) throw errors[0];
}

/** Returns the result of `promise`, or undefined if that takes longer than `ms`. */
export function atMost<T>(clock: Clock, ms: number, promise: Promise<T>): Promise<T | undefined> {
  const late = Promise.withResolvers<undefined>();
  const cancel = clock.after(ms, () => late.resolve(undefined));
  return Promise.race([promise, late.promise]).finally(cancel);
}

/** Waits for `work`, but throws `CANCELLED` as soon as the signal aborts. */
export function unlessCancelled<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return work;
  return new Promise((resolve, reject) => {
    const cancel = () => reject(new PresageError('CANCELLED'));
    if (signal.aborted) cancel();
    signal.addEventListener('abort', cancel, { once: true });
    work.then(resolve, reject).finally(() => signal.removeEventListener('abort', cancel));
  });
}

/** Resolves after `ms` of real time. */
export const sleep = (clock: Pick<Clock, 'after'>, ms: number): Promise<void> =>
  new Promise((resolve) => void clock.after(ms, resolve));

/** Periodic work runs at multiples of this time, ms. */
const GRID_MS = 500;

/**
 * Returns the delay until the next round of periodic work: `intervalMs`, moved by up to half of `GRID_MS`. The rounds of all
 * such work then coincide, so an idle process wakes up once for them.
 */
export function untilTick(clock: Pick<Clock, 'monotonic'>, intervalMs: number): number {
  const gridMs = Math.min(intervalMs, GRID_MS);
  const now = clock.monotonic();
  return intervalMs % gridMs === 0
    ? Math.ceil(gridMs * Math.round((now + intervalMs) / gridMs) - now)
    : intervalMs;
}
