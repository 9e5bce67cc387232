import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Lock } from '../fills/lock.ts';

export interface PersonalWaiter {
  readonly exchange: Exchange;
  /** End of the one interval for which a personal request waits, monotonic ms. */
  waitsUntil?: number;
}

/** Joins a lock for a personal request, whose waits at all locks together take one interval at most. */
export function joinBriefly<Result>(
  { deps: { clock }, options }: EdgeContext,
  waiter: PersonalWaiter,
  lock: Lock<Result>,
): Promise<Result | undefined> {
  waiter.waitsUntil ??= clock.monotonic() + options.collapseTimeoutMs;
  const joined = lock.join({ isCacheable: false, signal: waiter.exchange.permit.signal });
  return atMost(clock, Math.max(0, waiter.waitsUntil - clock.monotonic()), joined);
}
