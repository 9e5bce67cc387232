import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { startCluster } from '../e2e/cluster.ts';
import { http, scratch, until } from '../e2e/daemon.ts';

it('A purge token and its end reach all PoPs, also one that joins later or was down', async () => {
  const cluster = await startCluster(scratch(onTestFinished), 3, {
    origin: 'http://127.0.0.1:1',
    epoch: '30s',
    running: 2,
  });
  onTestFinished(async () => void (await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')))));
  await cluster.meshed();
  const rpc = async <T>(at: number, method: string, params: object = {}) =>
    cluster.pops[at]?.rpc<T>(method, params);
  const create = async (at: number, params: object) =>
    (await rpc<{ token: string }>(at, 'token.create', params))?.token ?? '';
  const purge = (at: number, token: string) =>
    http({
      url: `${cluster.pops[at]?.ready.http}/a`,
      method: 'PURGE',
      headers: { authorization: `Bearer ${token}` },
    });
  const accepts = (at: number, token: string, isValid: boolean) =>
    until(`PoP ${at} accepts: ${isValid}`, async () => (await purge(at, token)).status < 300 === isValid);

  const cms = await create(0, { name: 'cms', forMs: 86_400_000 });
  const edited = await create(0, { name: 'edited' });
  const foreign = await create(1, { name: 'foreign' });
  await accepts(1, cms, true);
  expect((await purge(1, cms)).headers).toHaveProperty('presage-token-expires');
  expect(JSON.stringify(await rpc(1, 'status'))).toContain('the purge token cms of the site main expires');

  await cluster.restart(2);
  await accepts(2, cms, true);
  await cluster.pops[2]?.stop('SIGKILL');
  await rpc(1, 'token.revoke', { name: 'cms' });
  await accepts(0, cms, false);
  await cluster.restart(2);
  await accepts(2, cms, false);
  await accepts(2, edited, true);

  writeFileSync(join(cluster.pops[0]?.dataDir ?? '', 'purge-tokens.json'), '[]');
  cluster.pops[0]?.process.kill('SIGHUP');
  await accepts(2, edited, false);
  await accepts(0, foreign, true);
  await cluster.revoke(1, 0);
  await accepts(0, foreign, false);
}, 180_000);
