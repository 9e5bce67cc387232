import { expect, it, onTestFinished } from 'vitest';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const ALL = [NEAR, FAR, NEIGHBOR];
const PATH = '/popular~4000';

it.each(['auto', 'home'] as const)(
  'one origin request refreshes a popular file at all PoPs, with the shield %s',
  async (shield) => {
    const cluster = await DistantCluster.start({ shield }, 'on');
    onTestFinished(() => cluster.stop());
    cluster.origin.cacheControl = 'max-age=60';
    for (const _ of [1, 2, 3]) await cluster.get(PATH, ...ALL);
    Object.assign(cluster.origin, { cacheControl: 'max-age=3600', version: 2, requests: 0 });
    await cluster.wait(60_000);
    expect(cluster.origin.requests).toBe(1);
    expect(await cluster.get(PATH, ...ALL)).toMatchObject(ALL.map(() => ({ isWhole: true })));
    expect(cluster.origin.requests).toBe(0);
  },
);

it.each(ALL)('refreshes cost about one origin request per PoP if PoP %i has another variant', async (odd) => {
  const cluster = await DistantCluster.start({ shield: 'auto' }, 'on');
  onTestFinished(() => cluster.stop());
  const path = '/page-0~5000.html';
  cluster.origin.cacheControl = 'max-age=60';
  cluster.origin.pages.set(path, { type: 'text/html', body: 'text '.repeat(1000) });
  // If its client offers no compression, a PoP adds Accept-Encoding to Vary.
  for (const pop of [odd, ...ALL, ...ALL, ...ALL]) {
    cluster.headers = pop === odd ? [] : ['accept-encoding', 'gzip, br'];
    await cluster.get(path, pop);
  }
  Object.assign(cluster.origin, { cacheControl: 'max-age=3600', requests: 0 });
  await cluster.wait(60_000);
  expect(cluster.origin.requests).toBeGreaterThan(0);
  // A PoP may be asked by a child while its own refresh is on the way to its parent.
  expect(cluster.origin.requests).toBeLessThanOrEqual(ALL.length + 1);
});
