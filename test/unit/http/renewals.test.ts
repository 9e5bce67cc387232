import { expect, it } from 'vitest';
import { RENEWALS_MAX, Renewals } from '../../../node/http/prefetch/renewals.ts';
import { systemClock } from '../../../node/platform/clock.ts';

it('runs each renewal once, and only a few at a time', async () => {
  const renewals = new Renewals(systemClock);
  const origin = Promise.withResolvers<boolean>();
  let started = 0;
  for (let call = 0; call < 200; call += 1)
    renewals.add(String(call % 100), () => {
      started += 1;
      return origin.promise;
    });
  expect(started).toBe(RENEWALS_MAX);
  origin.resolve(true);
  await expect.poll(() => started).toBe(100);
});
