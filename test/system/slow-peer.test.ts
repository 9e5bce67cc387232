import { describe, expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { http, scratch, until } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';

describe('A cluster with a frozen PoP', () => {
  it('serves misses from the origin, and shows the PoP as skipped until it replies again', async () => {
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const cluster = await startCluster(scratch(onTestFinished), 2, {
      origin: origin.url,
    });
    onTestFinished(async () => void (await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')))));
    await cluster.meshed();
    const [pop, frozen] = [cluster.pops[0]!, cluster.pops[1]!];
    let requests = 0;
    const miss = () => http({ url: `${pop.ready.http}/${requests++}`, headers: { host: 'files.example' } });
    const usesPeer = async () => {
      await http({ url: `${frozen.ready.http}/${requests}`, headers: { host: 'files.example' } });
      return String((await miss()).headers['cache-status']).includes('detail=peer');
    };
    const peer = async () => (await pop.rpc<{ peers: object[] }>('peers')).peers[1];
    await until('the peer fills misses', usesPeer);

    frozen.process.kill('SIGSTOP');
    for (const { status } of await Promise.all(Array.from({ length: 40 }, miss))) expect(status).toBe(200);
    await expect
      .poll(peer)
      .toMatchObject({ state: 'connected', skipped: expect.arrayContaining(['fetches']) });
    expect((await pop.rpc<{ lacks: string[] }>('status')).lacks.join()).toContain('pop1 is skipped');

    frozen.process.kill('SIGCONT');
    await until('the peer fills misses again', usesPeer);
    await expect.poll(() => miss().then(peer)).toMatchObject({ skipped: [] });
  });
});
