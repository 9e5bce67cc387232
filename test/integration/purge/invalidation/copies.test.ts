import { expect, it } from 'vitest';
import { standaloneNetwork } from '../../../../node/cluster/standalone.ts';
import { ChangeCounters } from '../../../../node/http/threads/change-counters.ts';
import { invalidationsOf } from '../../../../node/storage/invalidations.ts';
import { type BlobHash, key16Of, type ResourceKey } from '../../../../protocol/core/ids.ts';
import type { Replica } from '../../../../protocol/core/replica.ts';
import { prefix, SITE, secretOf, tag, url } from '../../../unit/purge/invalidation/pops.ts';
import { recorder } from '../../p2p/network/cluster.ts';
import { openPop, type Pop, withDirectory } from './pop.ts';

function learnNewerVersion({ replicas: { catalogue } }: Pop, replica: Replica): void {
  const stamp = { ...replica.version, time: replica.version.time + 1 };
  const version = { content: 'f'.repeat(64) as BlobHash, size: 1, validator: 'newer', stamp };
  catalogue.learn([{ id: catalogue.describe(replica).id, version }], {
    real: Date.now(),
    demand: Date.now(),
  });
}

const CHANGES: readonly [name: string, isCurrent: boolean, (pop: Pop, replica: Replica) => unknown][] = [
  ['purge of another URL', true, (pop) => pop.purge(url('a.example/other'))],
  ['purge of another tag', true, (pop) => pop.purge(tag('sports'))],
  ['purge of its URL', false, (pop, { key }) => pop.purge(url(key), { soft: true })],
  ['purge of its tag', false, (pop) => pop.purge(tag('news'), { soft: true })],
  ['purge of a prefix', false, (pop) => pop.purge(prefix('a.example/'), { soft: true })],
  ['purge of another prefix', true, (pop) => pop.purge(prefix('b.example/'))],
  ['new response', false, (pop, replica) => pop.fetchedSmall(replica, 'new')],
  ['newer version at a peer', false, learnNewerVersion],
  ['deletion', false, (pop, { key16, variant }) => pop.replicas.drop(key16, variant)],
  ['charter or revocation', false, (pop) => pop.trust.update([])],
  ['partition', false, (pop) => Object.assign(pop.notices, { reconciled: false })],
];

it('invalidates the copies in HTTP threads with each change that affects their replica', () =>
  withDirectory(async (directory) => {
    const pop = await openPop(1, { directory, metrics: recorder(), network: standaloneNetwork, alone: true });
    const invalidations = invalidationsOf(pop);
    const counters = new ChangeCounters();
    invalidations.watch(
      (target) => counters.increment(target),
      (key) => counters.change(key),
    );
    for (const [at, [name, isCurrent, change]] of CHANGES.entries()) {
      const key = `a.example/${at}` as ResourceKey;
      const resource = { key, key16: key16Of(key, secretOf(SITE)!), site: SITE, tags: ['news'] };
      const replica = (await pop.fetchedSmall(resource, 'old'))!;
      const snapshot = counters.snapshotOf(invalidations.handleOf(replica), replica.key16);
      await change(pop, replica);
      expect.soft(counters.isCurrent(snapshot), name).toBe(isCurrent);
    }
    await pop.close();
  }));
