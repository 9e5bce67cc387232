import type { Routing } from '../../../../actors/steering/router.ts';
import type { ExplainedTargets } from '../../../../forecasting/planner/messages.ts';
import type { PopId } from '../../../../protocol/core/ids.ts';
import type { Exclusion, SiteRegion } from '../../../../protocol/placement/targets.ts';
import type { RoutingPop } from '../../../../protocol/routing/table.ts';

/** Returns why DNS avoids a PoP for the clients of a site and region, as a code and in words. */
export function obstacleOf(
  { table, verdicts }: Routing,
  flow: SiteRegion,
  pop: RoutingPop,
): readonly [Exclusion, string] | undefined {
  if (!Number.isFinite(table.distanceMs(flow, pop.id))) return ['not-allowed', 'the site does not allow it'];
  if (!pop.reachable) return ['sick', 'it does not respond'];
  if (pop.state === 'sick')
    return ['sick', verdicts.has(pop.id) ? 'its ports accept no connections' : 'it is not checked yet'];
  if (pop.sickFor?.includes(flow.site)) return ['sick', 'it cannot reach the origin'];
  return pop.state === 'drain' ? ['drain', 'it is drained or not ready'] : undefined;
}

/** Replaces the targets of a plan, which may be minutes old, by those that DNS has now. */
export function currentTargets(routing: Routing, planned: ExplainedTargets, self: PopId): ExplainedTargets {
  const { table } = routing;
  const own = table.pops.find(({ id }) => id === self);
  const sharing = table
    .sharesOf(planned)
    .toSorted((a, b) => b[1] - a[1])
    .map(([pop]) => pop);
  const others = table.choose(planned.region, planned).filter((pop) => !obstacleOf(routing, planned, pop));
  const isFar = planned.exclusion === 'too-far' && !sharing.includes(self);
  return {
    ...planned,
    pops: [...new Set([...sharing, ...others.map(({ id }) => id).filter((id) => planned.pops.includes(id))])],
    exclusion: (own && obstacleOf(routing, planned, own)?.[0]) ?? (isFar ? 'too-far' : undefined),
  };
}
