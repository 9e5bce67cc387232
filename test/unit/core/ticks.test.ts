import { expect, it } from 'vitest';
import { untilTick } from '../../../protocol/core/ports/waiting.ts';

it('rounds of periodic work coincide, also if their timers fire a little early or late', () => {
  const dueAt = (now: number, intervalMs: number) => now + untilTick({ monotonic: () => now }, intervalMs);
  expect([dueAt(999, 1_000), dueAt(1_040, 1_000), dueAt(1_499, 500), dueAt(130, 2_000)]).toEqual(
    Array(4).fill(2_000),
  );
  expect(dueAt(130, 1_234)).toBe(1_364);
});
