import { PROBLEMS } from '../../protocol/core/problems.ts';
import type { Pop } from './pop.ts';
import { blockingProblems, type Examined } from './problems.ts';

export type Phase = 'starting' | 'running' | 'stopping';

/** Returns why this PoP should get no new clients, in words that anyone may read. */
export function whyNotReady(pop: Examined & Pick<Pop, 'drains'>, phase: Phase): string | undefined {
  if (phase !== 'running') return phase;
  if (pop.drains.of(pop.peers.self)) return 'drained';
  const [first] = blockingProblems(pop);
  return first && PROBLEMS[first.code].unready;
}
