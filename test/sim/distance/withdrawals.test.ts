import { afterEach, expect, it } from 'vitest';
import { DistantCluster, FAR, NEIGHBOR } from './world.ts';

const PATH = '/a/page~1000';

let cluster: DistantCluster;
afterEach(() => cluster.stop());

it.each(['max-age=5', 'max-age=5, stale-if-error=600'])(
  'does not bring a withdrawn page with %s back from a peer',
  async (cacheControl) => {
    cluster = await DistantCluster.start({ shield: 'off' });
    Object.assign(cluster.origin, { cacheControl });
    await cluster.get(PATH, FAR, NEIGHBOR);
    await cluster.wait(6_000);
    cluster.origin.admits = () => false;
    await cluster.get(PATH, FAR);
    Object.assign(cluster.origin, { admits: () => true, state: 'failing' });
    expect(await cluster.get(PATH, FAR, NEIGHBOR)).toMatchObject([{ isWhole: false }, { isWhole: false }]);
  },
);
