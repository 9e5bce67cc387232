import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { http, PRESAGE, scratch } from '../e2e/daemon.ts';
import { startOrigin } from '../e2e/origin.ts';

const presage = async (...args: string[]) =>
  (await promisify(execFile)(process.execPath, [PRESAGE, ...args])).stdout;

describe('Responding to a compromised PoP', () => {
  it('lists, revokes and purges its responses by name, without affecting the others', async () => {
    const directory = scratch(onTestFinished);
    const origin = await startOrigin();
    onTestFinished(() => origin.close());
    const cluster = await startCluster(directory, 2, {
      origin: origin.url,
      founders: false,
      site: 'warm = false',
    });
    onTestFinished(async () => void (await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')))));
    await cluster.meshed();
    const honest = cluster.pops[0]!;
    const target = ['--fetched-by', 'pop1', '--data-dir', honest.dataDir];
    const standings = async (fetchedBy: string) => {
      const { replicas } = await honest.rpc<{ replicas: { standing: string }[] }>('replicas', { fetchedBy });
      return [...new Set(replicas.map(({ standing }) => standing))];
    };
    // The other PoP is the parent of about every second response.
    for (let n = 0; n < 40; n += 1)
      for (const { ready } of [cluster.pops[n % 2]!, honest])
        await http({ url: `${ready.http}/${n}`, headers: { host: 'a.test' } });
    const listed = await presage('replicas', ...target);
    expect(listed).toMatch(/valid.*pop1/);
    expect(listed).not.toMatch(/ {2}pop0$/m);
    await expect(standings('pop7')).rejects.toThrow('never known');

    const revoke = async (...args: string[]) => {
      await presage('keys', 'revoke', join(directory, 'pop1', 'pop1.pem'), '--dir', directory, ...args);
      honest.process.kill('SIGHUP');
    };
    await revoke('--since', new Date().toISOString());
    await expect.poll(() => honest.rpc('status')).toMatchObject({ peers: { known: 0 } });
    expect(await standings('pop1')).toEqual(['valid']);
    await revoke();
    await expect.poll(() => standings('pop1')).toEqual(['stale']);

    await presage('purge', ...target);
    await expect.poll(() => standings('pop1')).toEqual([]);
    expect(await standings('pop0')).toEqual(['valid']);
  });
});
