import { afterEach, expect, it } from 'vitest';
import { addressIn, STALE_HOST } from '../cluster/operator.ts';
import { DistantCluster, NEAR } from './world.ts';

const MIB = 2 ** 20;

let cluster: DistantCluster;
afterEach(() => cluster.stop());

async function start() {
  cluster = await DistantCluster.start({ shield: 'off' }, 'off', { memory: { total: 1024 * MIB } });
  const pop = cluster.pop(NEAR);
  const ends: (readonly [status: number | undefined, at: number])[] = [];
  let serial = 0;
  /** Requests new files, and lets `ms` pass. Returns how many the origin was asked for meanwhile. */
  const miss = async (
    count: number,
    ms: number,
    addressOf = (at: number) => `10.${at >> 8}.${at & 255}.1`,
  ) => {
    const before = cluster.origin.requests;
    for (let at = 0; at < count; at++)
      void pop
        .request({ host: STALE_HOST, path: `/${serial++}~100`, address: addressOf(at) })
        .then((response) => ends.push([response?.status, pop.now]));
    await cluster.wait(ms);
    return cluster.origin.requests - before;
  };
  const served = () => ends.filter(([status]) => status === 200).length;
  return { machine: pop.machine, quotas: pop.running!.edge.core.quotas, miss, served, ends };
}

it('lets a network have four requests while memory is exhausted, and the others once it is free', async () => {
  const { machine, quotas, miss, served } = await start();
  const release = machine.hold({ bytes: 720 * MIB });
  await cluster.wait(1_000);
  cluster.origin.faultOf = () => ({ delayMs: 3_000 });
  expect([await miss(20, 1_000, () => addressIn(NEAR, 1)), quotas.isStrained]).toEqual([4, true]);
  release();
  expect([await miss(0, 1_000), quotas.isStrained]).toEqual([16, false]);
  await cluster.wait(5_000);
  expect(served()).toBe(20);
});

it('begins a fetch every 10 ms while open files are short, and the others once some are closed', async () => {
  const { machine, miss, served } = await start();
  machine.ballast.files = machine.filesLimit - 1_000;
  expect(await miss(100, 195)).toBeOneOf([19, 20]);
  machine.ballast.files = 0;
  await cluster.wait(200);
  expect(served()).toBe(100);
});

it('queues misses while turns are long, with the same history each time', async () => {
  const play = async () => {
    const { machine, quotas, miss, served, ends } = await start();
    machine.turnMs = 500;
    expect(await miss(400, 1_200)).toBeLessThanOrEqual(2 * 50);
    expect(quotas.isStrained).toBe(true);
    machine.turnMs = 0;
    await cluster.wait(1_000);
    expect([served(), quotas.isStrained]).toEqual([400, false]);
    cluster.stop();
    return ends;
  };
  expect(await play()).toEqual(await play());
});
