import { expect, it, onTestFinished } from 'vitest';
import type { Result } from '../../../node/admin/rpc/methods/methods.ts';
import { startCluster } from '../../e2e/cluster.ts';
import { http, scratch, until } from '../../e2e/daemon.ts';
import { startOrigin } from '../../e2e/origin.ts';

it('relays a signal from one PoP to the others', async () => {
  const origin = await startOrigin();
  onTestFinished(() => origin.close());
  const cluster = await startCluster(scratch(onTestFinished), 2, { origin: origin.url, founders: false });
  onTestFinished(async () => {
    await Promise.all(cluster.pops.map((pop) => pop.stop('SIGKILL')));
  });
  await cluster.meshed();
  const [first, other] = cluster.pops;
  const url = `${first!.ready.http}/films/a.mp4`;
  expect((await http({ url })).status).toBe(200);
  const sources = async () => (await other!.rpc<Result<'accuracy'>>('accuracy')).signals;
  // A new gossip mesh may lose messages. The retry must be stronger, or it is dropped as a repeat.
  for (let strength = 1; strength < 1e6; strength *= 2) {
    expect(await first!.rpc<Result<'signal'>>('signal', { url, strength })).toMatchObject({ taken: true });
    const received = await until(
      'the other PoP has received the signal',
      async () => (await sources()).some(({ source, open }) => source === 'rpc@pop0' && open === 1),
      3_000,
    ).then(
      () => true,
      () => false,
    );
    if (received) return;
  }
  expect(await sources()).toMatchObject([{ source: 'rpc@pop0', open: 1 }]);
});
