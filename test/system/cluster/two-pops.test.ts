import { it } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { type Daemon, http, scratch, until } from '../../e2e/daemon.ts';

const statusOf = (pop: Daemon) => pop.rpc<Result<'status'>>('status');
const answers = (pop: Daemon, status: number) =>
  until(
    `the PoP answers ${status}`,
    async () => (await http({ url: `${pop.ready.http}/leak` })).status === status,
  );

it('one of two PoPs decides after the other has stopped, and obeys a charter after it has died', async ({
  onTestFinished,
}) => {
  const cluster = await startCluster(scratch(onTestFinished), 2, { origin: 'http://127.0.0.1:9' });
  onTestFinished(async () => void (await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')))));
  const survivor = cluster.pops[0]!;
  const decides = async (members: number) => {
    const before = (await statusOf(survivor)).agreement?.height ?? 0;
    await until(`${members} members decide`, async () => {
      const { agreement } = await statusOf(survivor);
      return agreement?.members === members && agreement.height > before + 1;
    });
  };
  await decides(2);
  await cluster.pops[1]!.stop();
  await decides(1);

  await cluster.restart(1);
  await decides(2);
  await cluster.pops[1]!.stop('SIGKILL');
  await cluster.updateCharter(0, (toml) => `${toml}rules = [{ path = ["/leak"], respond = 403 }]\n`);
  await answers(survivor, 403);
  await until('status reports the lost quorum', async () =>
    (await statusOf(survivor)).problems.some(({ code }) => code === 'NO_QUORUM'),
  );
  await answers(await cluster.restart(1), 403);
});
