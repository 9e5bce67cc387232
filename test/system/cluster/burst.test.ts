import { describe, expect, it, onTestFinished } from 'vitest';
import { quietEpochS, startCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../../e2e/origin.ts';
import { elapse } from '../../support/real-time.ts';

const HOST = 'files.example';

describe('Burst reports', () => {
  it('make another PoP mirror a resource before its first request there', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const cluster = await startCluster(scratch(onTestFinished), 3, {
      origin: origin.url,
      epoch: `${quietEpochS()}s`,
      // The detector needs two minutes of demand time to learn a baseline: six seconds at this speed.
      flags: () => ['--clock-speed', '20', '--clock-offset', `${-19 * Date.now()}ms`],
    });
    onTestFinished(async () => {
      await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
    });
    await cluster.meshed();
    const [first, second, third] = cluster.pops as [Daemon, Daemon, Daemon];
    const path = '/viral';
    const fetch = (pop: Daemon, wanted: string) =>
      http({ url: `${pop.ready.http}${wanted}`, headers: { host: HOST } });
    const get = (pop: Daemon) => fetch(pop, path);
    for (let second = 0; second < 8; second += 1) {
      for (const pop of cluster.pops) await fetch(pop, '/usual');
      await elapse(1_000, 'pace');
    }
    const source = async (pop: Daemon) =>
      (await pop.rpc<{ replicas: { source: string }[] }>('replicas', { prefix: `${HOST}${path}` }))
        .replicas[0]?.source;

    let done = false;
    const load = (async () => {
      while (!done) {
        await Promise.all(Array.from({ length: 4 }, () => get(first).catch(() => undefined)));
        await elapse(100, 'pace');
      }
    })();
    const speculativeBytes = async (pop: Daemon) =>
      (await pop.rpc<{ mirror: { speculativeBytes: number } }>('status')).mirror.speculativeBytes;
    await until('another PoP serves a speculative replica', async () => {
      for (const pop of [second, third]) {
        const by = await source(pop);
        if (by !== 'speculative' || (await speculativeBytes(pop)) === 0) continue;
        const response = await get(pop);
        expect(response.body.equals(bodyOf(path, 1, 4_000))).toBe(true);
        return /; hit/.test(response.headers['cache-status'] ?? '');
      }
      return false;
    });
    done = true;
    await load;
  });
});
