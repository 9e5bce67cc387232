import { standaloneNetwork } from '../../../../node/cluster/standalone.ts';
import { resource, tag, url } from '../../../unit/purge/invalidation/pops.ts';
import { recorder } from '../../p2p/network/cluster.ts';
import { openPop } from './pop.ts';

/** A stored version or an acknowledged purge, which the child process reports as durable. */
export type ChildReport =
  | { readonly kind: 'stored'; readonly name: string; readonly content: string }
  | { readonly kind: 'purged'; readonly scope: 'url' | 'tag'; readonly name: string; readonly seq: number };

export const named = (name: string) => resource(`a.example/${name}`, [`tag-${name}`]);

// Stores and purges continuously until the parent process kills it.
if (process.argv[2] === 'run') {
  const run = Number(process.argv[4]);
  const pop = await openPop(0, {
    directory: process.argv[3] ?? '',
    metrics: recorder(),
    network: standaloneNetwork,
    alone: true,
  });
  const send = (report: ChildReport) => process.send?.(report);
  const storing = async (worker: number) => {
    for (let i = 0; ; i += 1) {
      const name = `${worker}-${i % 7}`;
      const stored = await pop.fetched(named(name), `${name} in run ${run}, round ${i}`);
      if (stored) send({ kind: 'stored', name, content: stored.content });
    }
  };
  const purging = async (worker: number) => {
    for (let i = 0; ; i += 1) {
      const name = `p${worker}-${run}-${i}`;
      const scope = i % 2 ? 'url' : 'tag';
      const { seq } = await pop.purge(scope === 'url' ? url(named(name).key) : tag(`tag-${name}`));
      send({ kind: 'purged', scope, name, seq });
    }
  };
  await Promise.all([storing(0), storing(1), storing(2), purging(0), purging(1)]);
}
