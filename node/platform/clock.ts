import type { Clock, DemandClock } from '../../protocol/core/ports/clock.ts';

/** Maximum delay of `setTimeout`, ms. With a longer one, it fires immediately. */
const TIMER_MS_MAX = 0x7fff_ffff;

export const systemClock: Clock = {
  now: () => Date.now(),
  monotonic: () => performance.now(),
  after(delayMs, fn) {
    let timer: NodeJS.Timeout;
    const arm = (left: number) => {
      const part = Math.min(left, TIMER_MS_MAX);
      timer = setTimeout(() => (left > part ? arm(left - part) : fn()), part);
    };
    arm(Math.max(0, delayMs));
    return () => clearTimeout(timer);
  },
};

/**
 * Returns a clock with demand time = offset + speed × real time, in whole Unix ms. PoPs with the same settings and
 * synchronized clocks compute the same demand time.
 */
export function demandClock(
  clock: Pick<Clock, 'now'>,
  { offsetMs = 0, speed = 1 }: { offsetMs?: number; speed?: number } = {},
): DemandClock {
  const at = (realMs: number) => offsetMs + Math.floor(realMs * speed);
  return { speed, at, now: () => at(clock.now()) };
}
