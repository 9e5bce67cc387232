import type { HedgedPull } from '../cache/cluster.ts';

/** What `hedged` needs to know about its two sources. */
export interface Contest<T> extends Pick<HedgedPull, 'isLate'> {
  /** The request to the origin, which is already running. */
  readonly origin: Promise<T>;
  /** Whether the origin has responded with an error of its own. */
  isFailure(response: T): boolean;
  /** Releases a response of the origin that nobody will read. */
  discard(response: T): void;
  /** Asks the other PoPs. Never rejects. */
  reserve(signal: AbortSignal): Promise<T | undefined>;
}

/**
 * Returns the origin's response, unless it fails or is late, and a PoP that was expected to be slower delivers first.
 * A late request runs on, because its time shows how slow the origin has become.
 */
export async function hedged<T>(contest: Contest<T>): Promise<T> {
  const { origin, isFailure, discard, isLate, reserve } = contest;
  const controller = new AbortController();
  const needed = Promise.withResolvers<void>();
  const first = Promise.withResolvers<T>();
  void isLate?.(origin).then((late) => late && needed.resolve());
  origin.then(
    (response) => (isFailure(response) ? needed.resolve() : first.resolve(response)),
    () => needed.resolve(),
  );
  void needed.promise.then(async () => {
    const found = await reserve(controller.signal);
    if (found) first.resolve(found);
    else origin.then(first.resolve, first.reject);
  });
  const winner = await first.promise;
  const release = (response: T) => (response === winner ? controller.abort() : discard(response));
  origin.then(release, () => undefined);
  return winner;
}
