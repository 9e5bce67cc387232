import { describe, expect, it } from 'vitest';
import { PresageError } from '../../../protocol/core/errors.ts';
import { Cluster, DAY, HOUR, MINUTE } from './cluster.ts';

const OUTAGE = new PresageError('ACME_UNREACHABLE', 'status 503');

async function started(count: number, change: Partial<Cluster>): Promise<Cluster> {
  const cluster = Object.assign(new Cluster(count), change);
  for (const pop of cluster.pops) await cluster.start(pop);
  await cluster.run(MINUTE);
  return cluster;
}

async function expectRecovery(cluster: Cluster, issued: number): Promise<void> {
  cluster.deliveryFailure = undefined;
  await cluster.run(2 * HOUR);
  expect(cluster.issued.size).toBe(issued);
  for (const pop of cluster.pops) {
    expect(cluster.held(pop)?.key).toBe([...cluster.issued.values()].at(-1)?.key);
    expect(cluster.problems(pop)).toEqual([]);
  }
}

describe('A certificate that was issued but not delivered', () => {
  it('is awaited by the peers while its PoP restarts', async () => {
    const cluster = await started(3, { deliveryFailure: OUTAGE });
    expect(cluster.problems(cluster.pops[1]!)).toEqual([
      expect.stringMatching(/at pop0, status 503.*keeps the key/),
    ]);
    cluster.kill(cluster.pops[0]!);
    await cluster.run(20 * MINUTE);
    await cluster.start(cluster.pops[0]!);
    await expectRecovery(cluster, 1);
  });

  it('is replaced by a peer if its PoP stays away', async () => {
    const cluster = await started(3, { deliveryFailure: OUTAGE });
    cluster.kill(cluster.pops[0]!);
    cluster.deliveryFailure = undefined;
    await cluster.run(35 * MINUTE);
    await cluster.start(cluster.pops[0]!);
    await expectRecovery(cluster, 2);
  });

  it('is awaited for hours if the old one is still valid', async () => {
    const cluster = await started(3, { lifetimeMs: 3 * DAY });
    cluster.deliveryFailure = OUTAGE;
    await cluster.run(2 * DAY + 2 * HOUR);
    await expectRecovery(cluster, 2);
  });

  it('is kept until a slow clock has reached its start', async () => {
    await expectRecovery(await started(1, { aheadMs: HOUR }), 1);
  });

  it('is given up if the authority keeps denying the order', async () => {
    const cluster = await started(1, { deliveryFailure: new PresageError('ACME_REFUSED', 'no such order') });
    await cluster.run(20 * MINUTE);
    await expectRecovery(cluster, 2);
  });
});

it('orders no host that a wildcard covers, and serves a further one without an order', async () => {
  const site = (...hosts: string[]) => `hosts = ${JSON.stringify(hosts)}\ncertificateNames = ["*.a.test"]`;
  const hosts = ['a.test', 'www.a.test', 'x.y.a.test'];
  const cluster = await Cluster.started(2, site(...hosts));
  cluster.sign(site(...hosts, 'z.a.test'));
  await cluster.run(HOUR);
  expect(cluster.orders.map(({ names }) => names)).toEqual([['*.a.test', 'a.test', 'x.y.a.test']]);
  for (const { process } of cluster.pops)
    expect(process?.holdings.served()[0]?.names).toEqual(['*.a.test', ...hosts, 'z.a.test']);
});
