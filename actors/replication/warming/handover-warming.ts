import { HANDOVER_PROTOCOL } from '../../../protocol/placement/demand-transfer.ts';
import type { Handover } from '../../../protocol/routing/steering.ts';
import type { ActorContext } from '../../kernel/actor.ts';
import { type Steps, wait } from '../../kernel/steps.ts';
import { holdersOf, pullAll, type WarmingDeps } from './warming.ts';

const CALL_DEADLINE_MS = 15_000;

/** Copies what the clients of another PoP want most, before DNS sends them here. It never asks the origin. */
export function* warmForHandover(
  deps: WarmingDeps,
  context: Pick<ActorContext<never>, 'clock' | 'log' | 'pipe'>,
  { from, sites }: Handover,
): Steps {
  const { streams, utility, demand } = deps;
  const asked = streams.call(from, HANDOVER_PROTOCOL, [...sites.keys()], { deadlineMs: CALL_DEADLINE_MS });
  const served = (yield* wait(asked.catch(() => [])))
    .filter(({ key16, site }) => sites.has(site) && holdersOf(deps, key16).length > 0)
    .map((one) => ({ ...one, rate: one.rate * (sites.get(one.site) ?? 0) }));
  const orders = utility.warming.inherit(served, demand.now());
  if (orders.length > 0)
    context.log.info('warming for the clients of another PoP', { peer: from, files: orders.length });
  yield* pullAll(deps, context, orders);
}
