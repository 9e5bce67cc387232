import { atMost } from '../../../protocol/core/ports/waiting.ts';
import type { Exchange } from '../admission/exchange.ts';
import type { EdgeContext } from '../cache/context.ts';
import type { Lock } from '../fills/lock.ts';

/** Joins a lock for a personal request. Returns `undefined` if its time is over, or its client has left. */
export type PersonalWait = <Result>(lock: Lock<Result>) => Promise<Result | undefined>;

/** The waits of one request, at all locks together, take one interval at most. */
export function personalWaitOf(
  { deps: { clock }, options }: EdgeContext,
  { permit }: Exchange,
): PersonalWait {
  let until: number | undefined;
  return (lock) => {
    until ??= clock.monotonic() + options.collapseTimeoutMs;
    const joined = lock.join({ isCacheable: false, signal: permit.signal });
    return atMost(clock, Math.max(0, until - clock.monotonic()), joined);
  };
}
