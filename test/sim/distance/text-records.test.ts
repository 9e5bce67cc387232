import { afterEach, describe, expect, it } from 'vitest';
import type { Acknowledged } from '../../../protocol/purge/notices/acknowledgments.ts';
import { EPOCH_MS } from '../world/clock.ts';
import { DistantCluster, FAR, NEAR } from './world.ts';

const RECORD = { name: '_acme-challenge.cdn.example', value: 'proof', expiresAt: EPOCH_MS + 3_600_000 };

let cluster: DistantCluster;
afterEach(() => cluster.stop());

describe('A TXT record', () => {
  it.each([
    ['the issuer', NEAR],
    ['a peer', FAR],
  ])('is acknowledged only when the DNS server of %s has it, while purges go on', async (_, slow) => {
    cluster = await DistantCluster.start();
    const served = Promise.withResolvers<void>();
    cluster.running(slow).store.texts.watch(() => served.promise);
    const { store, sites, actors } = cluster.running(NEAR);
    const acknowledged = new Map<string, number>();
    const issue = async (kind: string, bodies: readonly unknown[]) => {
      const request = { kind, bodies, wait: true, waitMs: 10_000 };
      const result = await actors.notices.ask<Acknowledged>(
        (reply) => ({ type: 'issue', request, reply }),
        20_000,
      );
      acknowledged.set(kind, result.acknowledged.size);
    };
    const purges = sites.all.flatMap(({ id }) =>
      store.purges.purgesFor(id, { kind: 'prefix', prefix: '' }, true),
    );
    const issued = Promise.all([issue('text', [RECORD]), issue('purge', purges)]);
    await cluster.wait(2_000);
    expect(Object.fromEntries(acknowledged)).toEqual({ purge: 2 });
    served.resolve();
    await cluster.pass(1_000, issued);
    expect(Object.fromEntries(acknowledged)).toEqual({ purge: 2, text: 2 });
  });
});
