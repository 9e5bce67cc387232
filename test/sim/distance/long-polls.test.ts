import { afterEach, describe, expect, it } from 'vitest';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

let cluster: DistantCluster;
afterEach(() => cluster.stop());

const CLIENTS = [NEAR, NEAR, FAR, FAR, NEIGHBOR, NEIGHBOR];

describe('An origin that takes three seconds', () => {
  it.each(['home', 'auto'] as const)(
    'gets the requests of all clients at all PoPs in half that time, with shield = "%s"',
    async (shield) => {
      cluster = await DistantCluster.start({ shield });
      cluster.origin.state = 'slow';
      let arrived = 0;
      cluster.after(1_500, () => {
        arrived = cluster.origin.requests;
      });
      for (const { isWhole } of await cluster.get('/poll~100', ...CLIENTS)) expect(isWhole).toBe(true);
      expect([arrived, cluster.origin.requests]).toEqual([CLIENTS.length, CLIENTS.length]);
    },
  );

  it('gets one request after a purge, if the URL was shareable', async () => {
    cluster = await DistantCluster.start({ shield: 'home' });
    await cluster.get('/page~100', ...CLIENTS);
    await cluster.purge(2_000);
    cluster.origin.state = 'slow';
    await cluster.get('/page~100', ...CLIENTS);
    expect(cluster.origin.requests).toBe(1);
  });
});
