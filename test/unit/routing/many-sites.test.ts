import { describe, expect, it } from 'vitest';
import type { Site } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { type Flow, totalOf } from '../../../protocol/demand/flows.ts';
import { ASSUMED_CAPACITY, LoadMeter } from '../../../protocol/routing/load-meter.ts';
import { type RoutedCluster, Steering } from '../../../protocol/routing/steering.ts';

const REGIONS = Array.from({ length: 5 }, (_, at) => `r${at}` as RegionId);
const SITES = Array.from({ length: 1_000 }, (_, at) => `s${at}` as SiteId);
const [HOME, NEAR] = ['r0' as RegionId, 'near' as PopId];

const flowOf = (site: number, requests: number, region = 0): Flow => ({
  site: `s${site}` as SiteId,
  region: `r${region}` as RegionId,
  requests,
  bytes: 0,
});

interface Interval {
  readonly flows: readonly Flow[];
  /** Requests per second that fill the nearer PoP. */
  readonly limit: number;
  readonly forecast?: readonly Flow[];
}

/** Plays five minutes at two PoPs, whose clients follow DNS at once. Returns the part that the nearer one gets of each interval. */
function keptShares(intervalAt: (turn: number) => Interval, stated?: number): number[] {
  const steering = new Steering();
  const machines = [NEAR, 'far' as PopId].map((id) => ({
    id,
    meter: new LoadMeter({ requests: id === NEAR ? stated : undefined, bytes: undefined }, 0),
    capacity: ASSUMED_CAPACITY,
  }));
  const charter = {
    regions: REGIONS,
    defaultRegion: HOME,
    distances: Object.fromEntries(REGIONS.map((region) => [region, { near: 5, far: 50 }])),
    sites: SITES.map((id): Partial<Site> => ({ id, allow: ['*'] })) as Site[],
  };
  const addresses = { v4: ['192.0.2.1'], v6: [] };
  const cluster = (): RoutedCluster => ({
    charter,
    holders: () => undefined,
    pops: machines.map(({ id, capacity }) => ({
      id,
      name: id,
      region: HOME,
      addresses,
      capacity,
      state: 'up',
      reachable: true,
    })),
  });
  steering.rank(cluster());
  return Array.from({ length: 30 }, (_, turn) => {
    const { flows, limit, forecast = [] } = intervalAt(turn);
    const now = 10_000 * (turn + 1);
    const sentTo = (pop: PopId) =>
      flows.flatMap((flow) =>
        steering.table
          .sharesOf(flow)
          .flatMap(([id, share]) => (id === pop ? { ...flow, requests: share * flow.requests } : [])),
      );
    const kept = totalOf(sentTo(NEAR)).requests;
    const reports = machines.map((machine) => {
      const load = machine.id === NEAR ? kept / limit : 0;
      for (const { site, region, requests } of sentTo(machine.id))
        machine.meter.count(site, region, (10 * requests) / Math.max(1, load), 0);
      const report = machine.meter.measure({ busy: Math.min(1, load) }, now);
      machine.capacity = report.capacity;
      return { id: machine.id, region: HOME, flows: report.flows };
    });
    steering.measure(reports, now);
    steering.look(
      cluster(),
      {
        forecast,
        announced: [],
        leaving: new Set(),
        steered: new Set(flows.map(({ site }) => site)),
        isWarm: () => true,
      },
      now,
    );
    return kept / totalOf(flows).requests;
  });
}

describe('A PoP below 60 % of its capacity keeps its clients', () => {
  it.each<[string, (turn: number) => Interval, number?]>([
    ['sites that are busy in turn', (turn) => ({ flows: [flowOf(turn % 5, 590)], limit: 1_000 }), 1_000],
    ['regions that are busy in turn', (turn) => ({ flows: [flowOf(0, 590, turn % 5)], limit: 1_000 }), 1_000],
    [
      'cheap and costly requests in turn',
      (turn) => ({ flows: [flowOf(0, turn % 2 ? 59 : 590)], limit: turn % 2 ? 100 : 1_000 }),
    ],
    [
      'a forecast that one site follows another',
      () => ({ flows: [flowOf(0, 590)], limit: 1_000, forecast: [flowOf(0, 1), flowOf(1, 590)] }),
      1_000,
    ],
    ['a moment of other work', (turn) => ({ flows: [flowOf(0, 2)], limit: turn === 3 ? 2 : 100 })],
  ])('with %s', (...[, intervalAt, stated]) => {
    expect(Math.min(...keptShares(intervalAt, stated))).toBe(1);
  });
});

describe('A PoP with twice the clients that it can serve sheds about half', () => {
  it.each<[string, Interval, number?]>([
    ['at ten requests a second', { flows: [flowOf(0, 20)], limit: 10 }],
    ['although a higher capacity is stated', { flows: [flowOf(0, 20)], limit: 10 }, 5_000],
    ['with 1,000 equal sites', { flows: SITES.map((_, at) => flowOf(at, 2)), limit: 1_000 }],
  ])('%s', (...[, interval, stated]) => {
    const settled = keptShares(() => interval, stated).slice(9);
    expect(Math.max(...settled)).toBeLessThanOrEqual(0.5);
    expect(Math.min(...settled)).toBeGreaterThan(0.2);
  });
});
