import { afterEach, expect, it } from 'vitest';
import { HOST, ServedCluster } from './world.ts';

let cluster: ServedCluster;
afterEach(() => cluster.stop());

async function startFirstOf(pops: number) {
  cluster = new ServedCluster({ zone: 'cdn.test' }, { morePops: pops - 3 });
  await cluster.start([cluster.pops[0]], 20_000);
  return cluster.pops[0].running ?? expect.unreachable();
}

it.each([64, 65])('A PoP warns if %i PoPs are more than DNS supports', async (pops) => {
  const { routing, operator } = await startFirstOf(pops);
  const codes = [...routing.problems(operator.charters.current())].map(({ code }) => code);
  expect(codes.includes('TOO_MANY_POPS')).toBe(pops > 64);
});

it('A purge above the bound of the queue takes its whole site', async () => {
  const { purgeQueue, sites, store } = await startFirstOf(3);
  await cluster.finish(cluster.pops[0].request({ host: HOST, path: '/v1/0.bin', address: '10.0.0.1' }));
  await cluster.pass(1_000);
  const [held = expect.unreachable()] = store.replicas.catalogue.inventory;
  const { all } =
    store.purges.hashesOf((sites.ofHost(HOST) ?? expect.unreachable()).id) ?? expect.unreachable();
  const add = (at: number) =>
    void purgeQueue.add(
      { target: { ...all, kind: 'url', scope: at.toString(16).padStart(32, '0') }, soft: false },
      all,
    );
  for (let at = 0; at < 65_536; at += 1) add(at);
  add(0);
  expect(store.replicas.validity(held)).toBe('valid');
  add(65_536);
  expect(store.replicas.validity(held)).toBe('gone');
});
