import type { Clock } from '../../../../protocol/core/ports/clock.ts';

/** Returns a manually advanced clock that lets promises settle after each timer. */
export function stepClock() {
  let now = 0;
  const timers = new Set<{ at: number; fn: () => void }>();
  const clock: Clock = {
    now: () => now,
    monotonic: () => now,
    after(delayMs, fn) {
      const timer = { at: now + delayMs, fn };
      timers.add(timer);
      return () => timers.delete(timer);
    },
  };
  const settle = async () => {
    for (let i = 0; i < 10; i += 1) await Promise.resolve();
  };
  return {
    clock,
    pending: () => timers.size,
    /** Fires all timers that are due by `untilMs`, in order. */
    async run(untilMs: number) {
      await settle();
      for (;;) {
        const next = [...timers].sort((a, b) => a.at - b.at)[0];
        if (!next || next.at > untilMs) break;
        timers.delete(next);
        now = next.at;
        next.fn();
        await settle();
      }
      now = untilMs;
    },
    /** Advances time without firing timers, like a blocked event loop. */
    block(ms: number) {
      now += ms;
    },
  };
}
