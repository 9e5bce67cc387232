import { expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { until } from '../../e2e/daemon.ts';
import { elapse } from '../../support/real-time.ts';
import { isInstalled } from './programs.ts';
import { REGIONS, SPEED, startRig } from './rig.ts';

/** The whole load must fit into one epoch, because `trending` shows only the newest. */
const EPOCH_MS = 30_000;
const SENT = [500, 300, 200];

it.runIf(isInstalled('nginx'))('`trending` matches a load from three regions behind nginx', async () => {
  const { site, fronts } = await startRig(
    'nginx',
    (cleanup) => onTestFinished(async () => void (await cleanup())),
    `${EPOCH_MS}ms`,
  );
  const trending = () => fronts[0].pop().rpc<Result<'trending'>>('trending');
  await until('the usual demand is known', async () => (await trending()).learningMs === 0);
  const page = site.add();
  // A trend needs a rise in two epochs. As with DNS, each region uses one PoP.
  for (const share of [0.1, 1]) {
    await elapse(EPOCH_MS - (Date.now() % EPOCH_MS) + 2_000, 'pace');
    const clients = REGIONS.flatMap((region) =>
      Array.from({ length: 10 }, async () => {
        for (let count = 0; count < (share * SENT[region]!) / 10; count++)
          await fronts[region % 2]!.get(page, { region });
      }),
    );
    await Promise.all(clients);
  }
  await expect
    .poll(async () => (await trending()).resources, { interval: 500, timeout: 3 * EPOCH_MS })
    .toHaveLength(3);
  const resources = (await trending()).resources.toSorted((a, b) => a.region.localeCompare(b.region));
  const counted = resources.map(({ perMinute }) => (perMinute * EPOCH_MS * SPEED) / 60_000);
  expect(resources.map(({ region }) => region)).toEqual(['r0', 'r1', 'r2']);
  for (const at of REGIONS) expect(Math.abs(counted[at]! / SENT[at]! - 1)).toBeLessThan(0.01);
});
