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
    ['the near origin instead of a distant holder', {}, 14_000, NEAR, 'origin'],
    ['a near holder instead of the distant origin', {}, 14_000, NEIGHBOR, 'peer'],
    ['a distant holder if the origin has a price', { originPrice: 10_000 }, 14_000, NEAR, 'peer'],
    ['the near origin also for a larger file', {}, 50_000, NEAR, 'origin'],
  ])('takes %s', async (_, site, size, pop, source) => {
    await startWarm(site);
    await cluster.get(`/a/file~${size}`, FAR);
    expect(await cluster.get(`/a/file~${size}`, pop)).toMatchObject([{ source, isWhole: true }]);
    expect(cluster.origin.requests).toBe(source === 'origin' ? 1 : 0);
  });

  it('leaves a copy at its parent with the shield "home"', async () => {
    await startWarm({ shield: 'home' });
    await cluster.get('/a/file~50000', FAR);
    await cluster.get('/a/file~50000', NEAR);
    expect([cluster.origin.requests, cluster.calls.get('replica')]).toEqual([0, undefined]);
  });

  it('does not wait for a distant PoP', async () => {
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
      const paths = [1, 2, 3, 4].map((file) => `/a/file-${file}~14000`);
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
    await crowd(`/releases/1~${LARGE_BYTES}.mp4`);
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: LARGE_BYTES });
    await crowd(`/releases/2~${LARGE_BYTES}.mp4`);
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: LARGE_BYTES });
  });

  it('among small ones is fetched by each PoP, but the next one only once', async () => {
    await startWarm();
    await crowd(`/a/1~${LARGE_BYTES}`);
    expect(cluster.origin.requests).toBe(3);
    await crowd(`/a/2~${LARGE_BYTES}`);
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: LARGE_BYTES });
  });

  it('that the origin sends slowly, and only once, arrives and is stored', async () => {
    await startWarm();
    Object.assign(cluster.origin, { pieceMs: 250, admits: () => cluster.origin.requests === 1 });
    await crowd(`/releases/1~${LARGE_BYTES}.mp4`);
    expect(cluster.origin).toMatchObject({ requests: 1, bytes: LARGE_BYTES });
    await crowd(`/releases/1~${LARGE_BYTES}.mp4`);
    expect(cluster.origin.requests).toBe(0);
  });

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

describe('A request with cookies that goes to the near origin', () => {
  async function originRequestsOfTwo(path: string, holder?: number, afterFirstStore?: () => void) {
    cluster = await DistantCluster.start({}, 'on');
    await cluster.warm('a');
    if (holder !== undefined) await cluster.get(path, holder);
    afterFirstStore?.();
    const counts = [];
    for (const cookie of ['theme=1', 'theme=2']) {
      cluster.headers = ['cookie', cookie];
      expect(await cluster.get(path, NEAR)).toMatchObject([{ isWhole: true }]);
      counts.push(cluster.origin.requests);
    }
    return counts;
  }

  it('is followed by a copy from a distant holder, so the next one is a hit', async () => {
    expect(await originRequestsOfTwo('/a/held~1000', FAR)).toEqual([1, 0]);
  });

  it('copies a variant that does not serve its client only once', async () => {
    cluster = await DistantCluster.start({}, 'on');
    await cluster.warm('a');
    cluster.origin.fields = [['vary', 'accept-language']];
    await cluster.get('/a/varied~1000', FAR);
    const pulls = [];
    for (const language of ['de', 'fr']) {
      cluster.headers = ['cookie', 'theme=1', 'accept-language', language];
      await cluster.get('/a/varied~1000', NEAR);
      pulls.push(cluster.calls.get('replica') ?? 0);
    }
    expect(pulls).toEqual([1, 0]);
  });

  it('is not followed by a copy if the holder has another response than its client got', async () => {
    cluster = await DistantCluster.start({}, 'on');
    await cluster.warm('a');
    cluster.origin.pages.set('/a/photo~1', { type: 'image/png', body: 'blurred' });
    await cluster.get('/a/photo~1', FAR);
    cluster.origin.pages.set('/a/photo~1', { type: 'image/png', body: 'sharp, for users' });
    cluster.headers = ['cookie', 'session=1'];
    await cluster.get('/a/photo~1', NEAR);
    expect([cluster.origin.requests, cluster.calls.get('replica')]).toEqual([1, undefined]);
  });

  it('causes no request of its own if no PoP has the file, or its holder has died', async () => {
    expect(await originRequestsOfTwo('/a/unknown~1000')).toEqual([1, 1]);
    cluster.stop();
    expect(await originRequestsOfTwo('/a/lost~1000', FAR, () => cluster.crash(FAR))).toEqual([1, 1]);
  });
});
