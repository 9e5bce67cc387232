import { describe, expect, it } from 'vitest';
import { demandClock, systemClock } from '../../../node/platform/clock.ts';

describe('demandClock', () => {
  it('applies offset and speed, in whole ms', () => {
    let real = 1_700_000_000_123;
    const start = Date.UTC(1995, 7, 1);
    const demand = demandClock(
      { now: () => real },
      { offsetMs: start - Math.floor(real * 170.5), speed: 170.5 },
    );
    expect(demand.now()).toBe(start);
    real += 1000;
    expect(demand.now()).toBe(start + 170_500);
    real += 1;
    expect(Number.isInteger(demand.now())).toBe(true);
  });

  it('defaults to real time', () => {
    expect(demandClock({ now: () => 42 }).now()).toBe(42);
  });
});

describe('systemClock', () => {
  it('fires due timers once, but not cancelled ones or those beyond the range of setTimeout', async () => {
    const fired: string[] = [];
    systemClock.after(5, () => fired.push('short'));
    systemClock.after(5, () => fired.push('cancelled'))();
    const cancel = systemClock.after(2 ** 40, () => fired.push('far'));
    systemClock.after(-1, () => fired.push('past'));
    await new Promise((resolve) => setTimeout(resolve, 50));
    cancel();
    // A pause between the calls may change the order.
    expect(fired.sort()).toEqual(['past', 'short']);
  });
});
