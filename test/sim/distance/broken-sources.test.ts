import { setImmediate } from 'node:timers/promises';
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { longIf } from '../../support/long.ts';
import { addressIn, revocationsOf, STALE_HOST } from '../cluster/operator.ts';
import { SeededDraws } from '../world/random.ts';
import { bodyAt, DistantCluster, FAR, NEAR, NEIGHBOR } from './world.ts';

/** Seeds for each fault. CI plays the first. */
const SEEDS = 10;
/** The last one is sliced, if it has a validator. */
const SIZES = [3_000_000, 7_000_000, 12_000_000];

let cluster: DistantCluster;
afterEach(() => cluster.stop());

const FAULTS = {
  dies: (pop: number) => cluster.crash(pop),
  freezes: (pop: number) => cluster.network.stall(cluster.pop(pop).id, 600_000),
  'is revoked': (pop: number) => cluster.running(FAR).network?.revoke(revocationsOf([cluster.pop(pop).id])),
  'has a full disk': (pop: number) => void Object.assign(cluster.pop(pop), { diskError: 'STORE_FULL' }),
  'sends to a full disk': () => void Object.assign(cluster.pop(FAR), { diskError: 'STORE_FULL' }),
};

/** Starts a cluster in which `FAR` would get a file from its parent or from a holder. Returns that PoP. */
async function start(source: string, path: string, hasValidators: boolean): Promise<number> {
  cluster = await DistantCluster.start(source === 'parent' ? {} : { shield: 'off', originPrice: 10_000 });
  cluster.origin.hasValidators = hasValidators;
  await cluster.warm('a');
  if (source === 'parent') return NEAR;
  await cluster.get(path, NEIGHBOR);
  return NEIGHBOR;
}

/** Lets three clients download a file, and calls `interrupt` when the first of them has got some bytes. */
async function download(path: string, afterBytes: number, interrupt: () => unknown) {
  let isInterrupted = false;
  const wait = async () => {
    if (!isInterrupted) interrupt();
    isInterrupted = true;
  };
  const requests = [1, 2, 3].map((client) =>
    cluster
      .pop(FAR)
      .request({ host: STALE_HOST, path, address: addressIn(FAR, client), pause: { afterBytes, wait } }),
  );
  cluster.origin.bytes = 0;
  const responses = await cluster.finish(Promise.all(requests));
  expect(isInterrupted).toBe(true);
  return responses.map(
    (response) => response?.whole && [1, 2].find((version) => response.body.equals(bodyAt(path, version))),
  );
}

it('completes a paused download, however much real time the simulation takes', async () => {
  const path = '/films/1~3000000.mp4';
  await start('parent', path, true);
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  const wait = async () => {
    await setImmediate();
    vi.advanceTimersByTime(3_600_000);
  };
  const request = { host: STALE_HOST, path, address: addressIn(FAR, 1), pause: { afterBytes: 1, wait } };
  expect((await cluster.finish(cluster.pop(FAR).request(request)))?.whole).toBe(true);
});

describe.each(['parent', 'holder'])('A download from a %s', (source) => {
  const names = Object.keys(FAULTS) as (keyof typeof FAULTS)[];
  const runs = Array.from(
    { length: SEEDS * names.length },
    (_, seed) => [names[seed % names.length]!, seed] as const,
  );

  for (const [fault, seed] of runs)
    it(`that ${fault} is completed, with seed ${seed}`, longIf(seed >= names.length), async () => {
      const draws = new SeededDraws(seed);
      const size = draws.pick(SIZES);
      const path = `/films/1~${size}.mp4`;
      const pop = await start(source, path, draws.pick([true, false]));
      expect(await download(path, draws.pick([1, 500_000, 1_500_000]), () => FAULTS[fault](pop))).toEqual([
        1, 1, 1,
      ]);
      // The clients share the second source too, unless nothing can be stored.
      if (!fault.includes('disk')) expect(cluster.origin.bytes).toBeLessThanOrEqual(2 * size);
    });

  it('is cut if the next source has other bytes, and no validator', async () => {
    const path = '/films/1~24000000.mp4';
    const pop = await start(source, path, false);
    const change = () => {
      cluster.origin.version = 2;
      cluster.crash(pop);
    };
    // Further clients wait for the end of a fetch, but read a stored body at once.
    const other = source === 'parent' ? 2 : false;
    expect(await download(path, 1, change)).toEqual([false, other, other]);
  });

  it.each(SIZES)('of %i bytes leaves no old byte behind a purge in its middle', async (size) => {
    const path = `/films/1~${size}.mp4`;
    await start(source, path, true);
    const versions = await download(path, 1, () => {
      cluster.origin.version = 2;
      void cluster.issuePurge(FAR, 5_000);
    });
    expect(versions).not.toContain(undefined);
    await cluster.wait(1_000);
    for (const pop of [FAR, NEAR, NEIGHBOR])
      expect(await cluster.get(path, pop)).toMatchObject([{ isWhole: true }]);
  });
});
