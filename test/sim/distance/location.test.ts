import { afterEach, describe, expect, it } from 'vitest';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import { key16Of, type ResourceKey } from '../../../protocol/core/ids.ts';
import { STALE_HOST } from '../cluster/operator.ts';
import { DistantCluster, NEAR } from './world.ts';

const [A, B, C] = [NEAR, 3, 4];
const MACHINES = [A, B, C];
const BUDGET = 4 << 20;

let cluster: DistantCluster;
afterEach(() => cluster.stop());

async function start(site: Partial<Site> = {}, running = 5, budget = BUDGET): Promise<void> {
  const location = { pops: MACHINES, budget };
  cluster = await DistantCluster.start(site, 'off', { further: 2, running, location });
}

const filesOf = (count: number, size: number) => Array.from({ length: count }, (_, at) => `/f/${at}~${size}`);

/** Requests each file once, at the machines in turn. Returns the number of files for which the origin was asked. */
async function round(paths: readonly string[], machines: readonly number[], shift = 0): Promise<number> {
  let misses = 0;
  for (const [at, path] of paths.entries()) {
    const [response] = await cluster.get(path, machines[(at + shift) % machines.length] ?? A);
    expect(response?.isWhole, path).toBe(true);
    misses += Math.min(1, cluster.origin.requests);
  }
  return misses;
}

function holds(pop: number, path: string): boolean {
  const { sites, store } = cluster.running(pop);
  const secret = sites.ofHost(STALE_HOST)?.secret ?? new Uint8Array();
  return store.replicas.catalogue.has(key16Of((STALE_HOST + path) as ResourceKey, secret));
}

describe('A location', () => {
  it('holds twice the files of one machine although clients use only one, and keeps a hot file there', async () => {
    await start();
    const paths = filesOf(40, 200_000);
    const hot = paths.slice(0, 3).map((path) => path.replace('200000', '1000'));
    await round(paths, [A]);
    for (let times = 0; times < 4; times += 1) await round(hot, [A]);
    expect(await round(paths, [A])).toBeLessThanOrEqual(2);
    expect(hot.filter((path) => !holds(A, path))).toEqual([]);
  });

  it('divides the slices of files that no machine could hold together', async () => {
    await start({}, 5, 14 << 20);
    const paths = filesOf(2, 9_000_000);
    expect(await round(paths, [A])).toBe(2);
    expect(await round(paths, [B])).toBe(0);
  });

  it('keeps its files when a machine joins, and fails no request when one is lost', async () => {
    await start({}, 4);
    const paths = filesOf(12, 1_000);
    await round(paths, [A, B]);
    await cluster.add(C, 5_000);
    expect(cluster.running(A).location.siblings).toHaveLength(2);
    expect(await round(paths, MACHINES, 2)).toBe(0);
    cluster.crash(B);
    await round([...paths, ...filesOf(6, 2_000)], [A, C]);
    expect(cluster.running(A).location.siblings).toHaveLength(1);
  });

  it('gives no file to a machine outside the allow of its site', async () => {
    await start({ allow: [`pop-${A}`, `pop-${B}`] });
    const paths = filesOf(12, 1_000);
    await round(paths, [A]);
    expect(paths.some((path) => holds(B, path))).toBe(true);
    expect(paths.some((path) => holds(C, path))).toBe(false);
  });

  it('does not hand over a response without a lifetime, which may be personal', async () => {
    await start();
    cluster.origin.cacheControl = 'no-cache';
    const paths = filesOf(6, 1_000);
    await round(paths, [A]);
    expect(paths.filter((path) => holds(B, path) || holds(C, path))).toEqual([]);
  });
});
