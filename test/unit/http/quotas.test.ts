import { expect, it } from 'vitest';
import type { Client } from '../../../node/http/admission/client.ts';
import { Quotas } from '../../../node/http/admission/quotas.ts';
import { CountingMetrics, StepClock } from '../../support/step-clock.ts';

it('Quotas delays a bounded number of rejections, and no other errors', async () => {
  const clock = new StepClock();
  const quotas = new Quotas(
    { requests: 1, misses: 1, bandwidth: 1 },
    { clock, metrics: new CountingMetrics() },
  );
  let sent = 0;
  const send = () => void sent++;
  quotas.refuse('ORIGIN_UNREACHABLE', send);
  quotas.refuse('HTTP_LIMITED', send);
  expect(sent).toBe(1);
  await clock.advance(500);
  expect(sent).toBe(2);
  for (let count = 0; count < 2_049; count += 1) quotas.refuse('HTTP_OVERLOADED', send);
  expect(sent).toBe(3);
});

it('Quotas spreads the burst of one network, and lets another one start immediately', () => {
  const quotas = new Quotas(
    { requests: 99, misses: 1, bandwidth: 1 },
    { clock: new StepClock(), metrics: new CountingMetrics() },
  );
  const waits = (prefixHash: string) => quotas.admit({ prefixHash } as Client).turn !== undefined;
  expect(Array(50).fill('busy').filter(waits)).toHaveLength(42);
  expect(waits('other')).toBe(false);
});

it('Quotas starts fetches more slowly than other requests', () => {
  const quotas = new Quotas(
    { requests: 99, misses: 99, bandwidth: 1 },
    { clock: new StepClock(), metrics: new CountingMetrics() },
  );
  const admit = () => quotas.admit({ prefixHash: 'busy' } as Client);
  for (let count = 0; count < 3; count += 1) void admit().beforeFetch();
  expect(admit().turn).toBeDefined();
});
