import { afterEach, describe, expect, it } from 'vitest';
import { SLICE_BYTES as MIB } from '../../../protocol/core/slices.ts';
import { misrelayed } from '../world/relays.ts';
import { DistantCluster, NEAR, type Options } from './world.ts';

const SIZE = 24 * MIB + 77;
const PATH = `/a/film~${SIZE}`;

let cluster: DistantCluster;
afterEach(() => cluster.stop());

/** Starts a parent beside the origin, and distant children. Returns these. */
async function start(count: number, options: Options = {}): Promise<number[]> {
  cluster = await DistantCluster.start({ shield: 'home' }, 'off', { distant: count - 2, ...options });
  const children = Array.from({ length: count }, (_, child) => child + 1);
  for (const file of [1, 2])
    for (const pop of [NEAR, ...children]) await cluster.get(`/a/${pop}-${file}~1000`, pop);
  return children;
}
const sum = (name: string, pops: readonly number[], label?: string) =>
  pops.reduce((total, pop) => total + cluster.pop(pop).metrics.sum(name, label), 0);
const allWhole = (pops: readonly number[]) => pops.map(() => ({ isWhole: true }));

describe('The children of a parent', () => {
  it.each([4, 12])('read a large file from each other, if there are %i', async (count) => {
    const children = await start(count);
    expect(await cluster.get(PATH, ...children)).toMatchObject(allWhole(children));
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: SIZE, open: 0 });
    const fromParent = count === 4 ? 1 : 2;
    expect(sum('relayed_bytes_total', children)).toBeGreaterThanOrEqual(
      (count - fromParent) * (SIZE - 2 * MIB),
    );
    expect(sum('relay_failures_total', children)).toBe(0);
    expect([NEAR, ...children].map((pop) => cluster.running(pop).edge.children?.unfinished)).not.toContain(1);
  });

  it.each([1, 2, 3])('take no wrong byte from PoP %i, which lies as a relay', async (liar) => {
    let lies = 0;
    const children = await start(4, {
      forges(from, name, part, request) {
        const sent = from === liar ? misrelayed('lies', name, part, request) : part;
        lies += Number(sent !== part);
        return sent;
      },
    });
    expect(await cluster.get(PATH, ...children)).toMatchObject(allWhole(children));
    expect([cluster.origin.bytes, lies > 0, sum('relay_failures_total', children)]).toEqual([SIZE, true, 1]);
  });

  it.each([1, 2, 3])('leave PoP %i, which sends only heartbeats as a relay', async (crawler) => {
    const children = await start(4, {
      forges: (from, name, part, request) =>
        from === crawler ? misrelayed('crawls', name, part, request) : part,
    });
    const responses = await cluster.get(PATH, ...children);
    expect(responses).toMatchObject(allWhole(children));
    const longestMs = Math.max(...responses.map(({ ms }) => ms));
    expect([longestMs > 3_000, longestMs < 15_000]).toEqual([true, true]);
    expect(cluster.origin.bytes).toBe(SIZE);
  });

  it.each([1, 2, 3].flatMap((pop) => [300, 700, 1_100].map((ms) => [pop, ms])))(
    'go on without the origin if PoP %i crashes after %i ms',
    async (dead, ms) => {
      const children = await start(4);
      cluster.crash(dead, ms);
      const others = children.filter((pop) => pop !== dead);
      void cluster
        .pop(dead)
        .request(cluster.requestFor(PATH, dead))
        .catch(() => undefined);
      expect(await cluster.get(PATH, ...others)).toMatchObject(allWhole(others));
      expect(cluster.origin.bytes).toBeLessThan(1.1 * SIZE);
    },
  );

  it.each([300, 700, 1_100])('choose a source again if their parent crashes after %i ms', async (ms) => {
    const children = await start(4);
    cluster.crash(NEAR, ms);
    expect(await cluster.get(PATH, ...children)).toMatchObject(allWhole(children));
  });

  it('form a chain again for the slices of a file whose start they have', async () => {
    const children = await start(4);
    cluster.headers = ['range', `bytes=0-${MIB - 1}`];
    await cluster.get(PATH, ...children);
    cluster.headers = [];
    expect(await cluster.get(PATH, ...children)).toMatchObject(allWhole(children));
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: SIZE - MIB });
    expect(sum('relayed_bytes_total', children)).toBe(3 * (SIZE - MIB));
  });
});
