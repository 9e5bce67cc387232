import { describe, expect, it } from 'vitest';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { type RoutedCluster, Steering } from '../../../protocol/routing/steering.ts';

const [site, region] = ['www' as SiteId, 'eu' as RegionId];
const [NEAR, FAR] = ['near' as PopId, 'far' as PopId];
const CLUSTER: RoutedCluster = {
  charter: {
    regions: [region],
    defaultRegion: region,
    distances: Object.fromEntries([[region, { near: 5, far: 50 }]]),
    sites: [{ id: site, allow: ['*'] } as Partial<Site> as Site],
  },
  holders: () => undefined,
  pops: [NEAR, FAR].map((id) => ({
    id,
    name: id,
    region,
    addresses: { v4: ['192.0.2.1'], v6: [] },
    capacity: { requests: 1_000, bytes: 1e9 },
    state: 'up',
    reachable: true,
  })),
};
const FULL = [{ site, region, requests: 1_000, bytes: 0 }];

/** Returns the PoPs that take clients over, and those for which the plan replicates. */
function lookAhead(cause: string, steered: readonly SiteId[]): PopId[][] {
  const steering = new Steering();
  steering.rank(CLUSTER);
  steering.measure([{ id: NEAR, region, flows: cause === 'load' || cause === 'drain' ? FULL : [] }], 0);
  const prospects = {
    forecast: cause === 'forecast' ? FULL : [],
    announced: cause === 'announcement' ? FULL : [],
    leaving: new Set(cause === 'drain' ? [NEAR] : []),
    steered: new Set(steered),
    isWarm: () => false,
  };
  steering.look(CLUSTER, prospects, 0);
  return [
    [...steering.handovers.values()].map(({ to }) => to),
    steering.upcoming.flatMap(({ shares }) => shares.map(([pop]) => pop)),
  ];
}

describe('A handover', () => {
  it.each(['load', 'forecast', 'announcement'])('follows a high %s only if DNS steers the site', (cause) => {
    expect(lookAhead(cause, [site])).toEqual([[FAR], [NEAR, FAR]]);
    expect(lookAhead(cause, [])).toEqual([[], [NEAR]]);
  });

  it('precedes a drain behind an outside DNS too', () => {
    expect(lookAhead('drain', [])).toEqual([[FAR], [FAR]]);
  });
});
