import { expect, it } from 'vitest';
import { standaloneNetwork } from '../../../node/cluster/standalone.ts';
import { eraseTainted } from '../../../node/daemon/migrations/tainted.ts';
import { systemClock as clock } from '../../../node/platform/clock.ts';
import { SHARING_RULES } from '../../../protocol/core/replica.ts';
import { sliceKey } from '../../../protocol/core/slices.ts';
import { plainReplica } from '../../../protocol/replication/catalogue/held-replica.ts';
import { filesIn } from '../../support/files.ts';
import { silentLog as log } from '../../support/step-clock.ts';
import { resource } from '../../unit/purge/invalidation/pops.ts';
import { recorder } from '../p2p/network/cluster.ts';
import { openPop, withDirectory } from '../purge/invalidation/pop.ts';

const file = {
  key: resource('a.example/film').key,
  size: 9 << 20,
  validator: '"a"',
  coding: 'identity',
  variant: '',
};
const STORED = [
  { key: 'a.example/1', variant: 'cookie\n=session=SECRET\n', rules: 2, isKept: false },
  { key: 'a.example/2', variant: 'accept\n=*/*\nx-key\n=SECRET\n', rules: 1, isKept: false },
  { key: 'a.example/3', variant: 'accept-encoding\n=gzip\ncookie\n-\n', rules: 2, isKept: true },
  { key: sliceKey({ file, index: 1 }), variant: '', rules: 2, isKept: false },
  { key: sliceKey({ file, index: 2 }), variant: '', rules: SHARING_RULES, isKept: true },
].map((one) => ({ ...one, ...resource(one.key) }));

it.each(['stored', 'deleted'])(
  'The credentials and slices that an older release has %s are erased',
  (state) =>
    withDirectory(async (directory) => {
      const open = () =>
        openPop(0, { directory, network: standaloneNetwork, alone: true, metrics: recorder() });
      const hasSecret = () => [...filesIn(directory)].some((bytes) => bytes.includes('SECRET'));
      let pop = await open();
      const loaded = () =>
        Promise.all(STORED.map(async ({ key16 }) => (await pop.replicas.load(key16)).length > 0));
      const model = await pop.fetchedSmall(resource('a.example/model'), 'body');
      for (const one of STORED) {
        if (model) await pop.replicas.adopt({ ...plainReplica(model), ...one });
        if (state === 'deleted' && !one.isKept) await pop.replicas.drop(one.key16, one.variant);
      }
      await pop.close();
      expect(hasSecret()).toBe(true);

      pop = await open();
      const kept = STORED.map(({ isKept }) => isKept);
      expect(await loaded()).toEqual(kept);
      await eraseTainted(pop, { clock, log });
      await pop.close();
      expect(hasSecret()).toBe(false);

      pop = await open();
      expect(STORED.map(({ key16 }) => pop.replicas.has(key16))).toEqual(kept);
      expect(await loaded()).toEqual(kept);
      await pop.close();
    }),
);
