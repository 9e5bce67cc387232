import { afterEach, expect, it } from 'vitest';
import { DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

const body = Array.from({ length: 5_000 }, (_, line) => `const name${line % 97} = 1;`).join('\n');

let cluster: DistantCluster;
afterEach(() => cluster.stop());

it('sends shared text compressed from a parent and from a holder, and personal text as it is', async () => {
  let bytes = 0;
  cluster = await DistantCluster.start({ shield: 'home' }, 'off', {
    sent: (_to, name, { length }) => {
      if (name === 'shield' || name === 'replica') bytes += length;
    },
  });
  await cluster.warm('a');
  const shareOf = async (path: string, pop: number, source: string) => {
    cluster.origin.pages.set(path, { type: 'text/javascript', body });
    bytes = 0;
    expect(await cluster.get(path, pop)).toMatchObject([{ source }]);
    return bytes / body.length;
  };
  expect(await shareOf('/a/app~1', FAR, 'origin')).toBeLessThan(0.2);
  expect(cluster.origin.last?.pop).toBe(NEAR);
  expect(await shareOf('/a/app~1', NEIGHBOR, 'peer')).toBeLessThan(0.2);
  cluster.origin.cacheControl = 'private';
  expect(await shareOf('/a/own~1', FAR, 'origin')).toBeGreaterThan(1);
});

it('takes a parent on its way for the small parts of a page', async () => {
  cluster = await DistantCluster.start();
  await cluster.warm('a');
  for (const [destination, pop] of [
    ['document', FAR],
    ['style', NEAR],
  ] as const) {
    cluster.headers = ['sec-fetch-dest', destination];
    await cluster.get(`/a/${destination}~1000`, FAR);
    expect(cluster.origin.last?.pop).toBe(pop);
  }
});
