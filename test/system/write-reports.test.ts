import { describe, expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { http, scratch, until } from '../e2e/daemon.ts';
import { bodyOf, startOrigin } from '../e2e/origin.ts';

describe('A write to a URL that no PoP is known to store', () => {
  it('reaches its holder, although its PoP is killed right after the response', async () => {
    const origin = await startOrigin();
    const options = { origin: origin.url, running: 1, waitsForPeers: true };
    const { pops, restart } = await startCluster(scratch(onTestFinished), 2, options);
    onTestFinished(async () => {
      await Promise.all([...pops.map((pop) => pop.stop('SIGKILL')), origin.close()]);
    });
    const send = (pop: number, method: string, path: string) =>
      http({ url: `${pops[pop]!.ready.http}${path}`, method, headers: { host: 'www.test' } });
    const methods = ['POST', 'PUT', 'DELETE'];
    for (const method of methods) await send(0, 'GET', `/${method}`);
    await pops[0]!.stop();
    const writer = await restart(1);
    for (const method of methods) origin.versions.set(`/${method}`, 2);
    await Promise.all(methods.map((method) => send(1, method, `/${method}`)));
    await writer.stop('SIGKILL');
    await restart(0);
    await restart(1);
    for (const path of methods.map((method) => `/${method}`)) {
      const current = bodyOf(path, 2, origin.sizeOf(path));
      await until(`${path} is new`, async () => (await send(0, 'GET', path)).body.equals(current));
      expect((await send(1, 'GET', path)).body.equals(current)).toBe(true);
    }
  });
});
