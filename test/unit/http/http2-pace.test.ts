import { Socket } from 'node:net';
import { expect, it } from 'vitest';
import { Pace } from '../../../node/http/http2/pace.ts';
import { StepClock } from '../../support/step-clock.ts';

it('starts with short records, and then fits the writes to the speed of the connection', async () => {
  const clock = new StepClock();
  const pace = new Pace(new Socket(), clock);
  const kibsAt = async (mbit: number, writes: number) => {
    const kibs: number[] = [];
    while (kibs.length < writes) {
      const bytes = pace.nextWrite();
      pace.wrote(bytes);
      kibs.push(bytes / 1024);
      await clock.advance(bytes / (125 * mbit));
    }
    return kibs;
  };
  expect(await kibsAt(1.6, 8)).toEqual([4, 4, 4, 4, 16, 16, 16, 16]);
  expect((await kibsAt(1_000, 25)).at(-1)).toBeGreaterThanOrEqual(256);
  expect((await kibsAt(1.6, 2)).at(-1)).toBe(16);
});
