import { afterEach, describe, expect, it } from 'vitest';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { DistantCluster, FAR, NEAR, NEIGHBOR, NEIGHBOR_MS, ORIGIN_MS } from './world.ts';

const LARGE_BYTES = 24_000_000;
/** Virtual time for the disk and the timers of a PoP, ms. */
const WORK_MS = 15;

let cluster: DistantCluster;
afterEach(() => cluster.stop());

async function startWarm(site: Partial<Site> = {}): Promise<void> {
  cluster = await DistantCluster.start(site);
  await cluster.warm('a');
}

describe('A miss across distances', () => {
  it.each([
    ['the near origin instead of a distant holder', {}, NEAR, 'origin'],
    ['a near holder instead of the distant origin', {}, NEIGHBOR, 'peer'],
    ['a distant holder if the origin has a price', { originPrice: 10_000 }, NEAR, 'peer'],
    ['any holder with the shield "home"', { shield: 'home' as const }, NEAR, 'peer'],
  ])('takes %s', async (_, site, pop, source) => {
    await startWarm(site);
    await cluster.get('/a/file~50000', FAR);
    expect(await cluster.get('/a/file~50000', pop)).toMatchObject([{ source, isWhole: true }]);
    expect(cluster.origin.requests).toBe(source === 'origin' ? 1 : 0);
  });

  it('does not wait for a distant home PoP', async () => {
    await startWarm();
    for (let file = 0; file < 8; file += 1) {
      const [response] = await cluster.get(`/a/new-${file}~1000`, NEAR);
      expect(response?.ms).toBeLessThan(ORIGIN_MS[NEAR]! + WORK_MS);
    }
  });

  it('gets a body of up to one chunk from a holder in one request', async () => {
    await startWarm();
    await cluster.get('/a/file~1000000', FAR);
    const [response] = await cluster.get('/a/file~1000000', NEIGHBOR);
    expect(response).toMatchObject({ source: 'peer', isWhole: true });
    expect(response?.ms).toBeLessThan(NEIGHBOR_MS + WORK_MS);
    expect([cluster.calls.get('replica'), cluster.calls.get('chunk')]).toEqual([1, undefined]);
  });

  it.each(['down', 'failing', 'slow'] as const)(
    'is served by a distant holder while the origin is %s',
    async (state) => {
      await startWarm();
      const paths = [1, 2, 3, 4].map((file) => `/a/file-${file}~50000`);
      for (const path of paths) await cluster.get(path, FAR);
      cluster.origin.state = state;
      for (const path of paths) {
        const [response] = await cluster.get(path, NEAR);
        expect(response).toMatchObject({ source: 'peer', isWhole: true });
        expect(response?.ms).toBeLessThan(1_000);
      }
      expect(cluster.origin.requests, 'the PoP has learned to ask the holder first').toBe(0);
    },
  );
});

describe('A large file', () => {
  const crowd = async (path: string) => {
    const responses = await cluster.get(path, NEAR, FAR, NEIGHBOR);
    expect(responses.map(({ isWhole }) => isWhole)).toEqual([true, true, true]);
  };

  it('with a crowd at all PoPs is requested once', async () => {
    await startWarm();
    await crowd(`/releases/1~${LARGE_BYTES}`);
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: LARGE_BYTES });
    await crowd(`/releases/2~${LARGE_BYTES}`);
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: LARGE_BYTES });
  });

  it.each([1, 2, 3])(
    'with a crowd leaves the origin about once if its URL looks like a small one: %i',
    async (file) => {
      await startWarm();
      let open = 0;
      cluster.after(900, () => {
        open = cluster.origin.open;
      });
      await crowd(`/a/${file}~${LARGE_BYTES}`);
      // A real socket would go on receiving what nobody reads.
      expect(open).toBeLessThanOrEqual(1);
      expect(cluster.origin.requests).toBeGreaterThan(1);
      expect(cluster.origin.bytes / LARGE_BYTES).toBeLessThan(1.25);
    },
  );

  it('that a PoP has completely comes from the faster source', async () => {
    await startWarm();
    const path = `/a/file~${LARGE_BYTES}`;
    await cluster.get(path, FAR);
    expect(await cluster.get(path, NEAR)).toMatchObject([{ isWhole: true }]);
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: LARGE_BYTES });
    expect(await cluster.get(path, NEIGHBOR)).toMatchObject([{ source: 'peer', isWhole: true }]);
    expect(cluster.origin.requests).toBe(0);
  });
});
