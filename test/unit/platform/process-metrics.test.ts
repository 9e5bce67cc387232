import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { MetricsRegistry } from '../../../node/platform/metrics.ts';

it('The lag of the event loop is never negative, and shows a blocked loop', async () => {
  const metrics = new MetricsRegistry();
  const longest = async () =>
    Number(/^presage_nodejs_eventloop_lag_max_seconds (.*)/m.exec(await metrics.text())?.[1]);
  expect(await longest()).toBeGreaterThanOrEqual(0);
  await sleep(510);
  await sleep(1);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 650);
  await sleep(1);
  await sleep(1);
  expect(await longest()).toBeGreaterThan(0.1);
});
