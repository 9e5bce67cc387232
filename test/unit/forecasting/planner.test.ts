import { describe, expect, it } from 'vitest';
import type { PlanSummary } from '../../../forecasting/planner/messages.ts';
import { Planner } from '../../../forecasting/planner/planner.ts';
import { rawPublicKey } from '../../../protocol/cluster/membership/pop-key.ts';
import type { ConsensusInput } from '../../../protocol/consensus/agreement/steps.ts';
import type { Key16, RegionId } from '../../../protocol/core/ids.ts';
import type { Capacities, Summary } from '../../../protocol/demand/summary.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';
import { PeerHoldings } from '../../../protocol/replication/catalogue/holdings.ts';
import { youngForecasts } from '../../bench/young.ts';
import { charterOf } from '../../property/consensus/decision/charter.ts';
import { founder, genesis, operator, REGIONS, SITES } from '../../property/consensus/decision/cluster.ts';

const [eu, us] = REGIONS as [RegionId, RegionId];
const MINUTE = 60_000;
const WINDOW = 10 * MINUTE;
const CHARTER = charterOf();
const HORIZON = CHARTER.horizonMs;
const START = 1_000 * HORIZON;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;
const FOUNDER = founder(0);
const members = [
  { id: FOUNDER.pop, name: 'pop-0', region: eu },
  { id: founder(1).pop, name: 'pop-1', region: us },
];
const capacities: Capacities = {
  storageBudgetMiB: 1_000,
  storageFreeMiB: 900,
  fillKiBps: 10_000,
  load: 0,
  state: 'up',
};

/** Drives a planner through windows of ten minutes. */
class Driver {
  /** Called whenever the planner yields to other calls. */
  yielded = (): void => undefined;
  readonly planner = new Planner(
    {
      self: FOUNDER.pop,
      region: eu,
      members,
      historyBytes: 8 << 20,
      charterHash: '',
      charter: CHARTER,
    },
    { yieldTurn: async () => this.yielded() },
  );
  now = START;
  #sequence = 0;

  /** Ends a window with the given request counts. */
  window(asked: readonly (readonly [n: number, region: RegionId, count: number])[], lengthMs = WINDOW) {
    const from = this.now;
    this.now += lengthMs;
    for (const { id, region } of members) {
      this.#sequence += 1;
      const rows = asked.filter(([, where]) => where === region);
      const summary: Summary = {
        pop: id,
        sequence: this.#sequence,
        from,
        to: this.now,
        requests: rows.length,
        bytes: 0,
        tail: { requests: 0, bytes: 0 },
        capacities,
        resources: rows.map(([n, where, count]) => ({
          key16: key(n),
          site: SITES[0]!,
          size: 1_000,
          kind: 2,
          group: 1,
          clients: [n, 0],
          regions: [{ region: where, count, bytes: count * 1_000 }],
        })),
        rateSums: [],
        coRequested: [],
      };
      this.planner.addSummary(summary);
    }
    return this.planner.prepare({
      now: this.now,
      at: this.now,
      window: this.now,
      windowMs: WINDOW,
      capacities,
      members,
    });
  }

  signal(n: number, region: RegionId): void {
    const signal = { source: 'feed', key16: key(n), site: SITES[0]!, strength: 8, at: this.now, region };
    expect(this.planner.addSignals([signal], this.now)).toBe(1);
  }

  /** Runs a horizon with 20 new resources in `eu` and 3 signals for `us`, which come true if `follows` is set. */
  horizon(first: number, follows: boolean): void {
    const fresh = Array.from({ length: 20 }, (_, i) => first + i);
    this.window(fresh.map((n) => [n, eu, 1] as const));
    for (const n of fresh.slice(0, 3)) this.signal(n, us);
    for (let w = 1; w < HORIZON / WINDOW + 1; w += 1) {
      this.window(follows && w % 4 === 0 ? fresh.slice(0, 3).map((n) => [n, us, 3] as const) : []);
    }
  }

  /** Decides a height as a cluster of this PoP alone, and returns the plan that follows. */
  decide(): PlanSummary | undefined {
    const none = new Map<string, Uint8Array>();
    this.planner.join({
      genesis,
      operatorKey: rawPublicKey(operator),
      founders: [FOUNDER],
      epochMs: 1_000,
      seed: 1,
      privateKey: FOUNDER.key.export({ format: 'der', type: 'pkcs8' }),
      records: { own: none, body: none, header: none, snapshot: none },
    });
    const inputs: ConsensusInput[] = [{ type: 'start' }, { type: 'propose' }];
    for (let input = inputs.shift(); input; input = inputs.shift()) {
      for (const effect of this.planner.step(input, 0, this.now)) {
        if (effect.type === 'persist') inputs.push({ type: 'persisted', token: effect.token });
        if (effect.type === 'decided') return this.planner.planAgreed();
      }
    }
    return undefined;
  }
}

describe('Planner with signals', () => {
  it('replicates a resource before its first request after a trusted signal', () => {
    const driver = new Driver();
    for (let i = 0; i < 40; i += 1) driver.horizon(100 * i, true);
    expect(driver.planner.status().signals[0]?.trust).toBeGreaterThan(0.5);
    driver.signal(9_000, us);
    driver.window([]);
    const { demand, forecasts } = driver.planner.explain(key(9_000), driver.now);
    expect(demand).toBeUndefined();
    expect(forecasts).toMatchObject([{ region: us, model: 'signals' }]);

    const plan = driver.decide();
    expect(driver.planner.explain(key(9_000), driver.now).decided?.agreed?.regions[0]?.region).toBe(us);
    expect(plan?.forecasts.map(({ key16 }) => key16)).toContain(key(9_000));

    const storage = { budgetBytes: 1 << 30, has: () => false, random: () => undefined };
    const utility = new ReplicaUtility(FOUNDER.pop, storage, new PeerHoldings(), 1_000);
    const copies = utility.expect(plan?.forecasts ?? [], 7_200_000, driver.now);
    expect(copies.map(({ key16 }) => key16)).toContain(key(9_000));
  });

  it('ignores a source that has never been right', () => {
    const driver = new Driver();
    for (let i = 0; i < 12; i += 1) driver.horizon(100 * i, false);
    expect(driver.planner.status().signals).toMatchObject([{ source: 'feed', trust: 0, judged: 36 }]);
    driver.signal(9_000, us);
    driver.window([]);
    expect(driver.planner.explain(key(9_000), driver.now).forecasts).toEqual([]);
  });

  it('restores its trust in sources after a restart', () => {
    const driver = new Driver();
    for (let i = 0; i < 12; i += 1) driver.horizon(100 * i, true);
    const next = new Driver();
    const { signals } = structuredClone(driver.planner.changes());
    next.planner.restore({ windows: [], accuracy: [], signals });
    expect(next.planner.status().signals).toEqual([{ ...driver.planner.status().signals[0], open: 0 }]);
  });
});

describe('Planner', () => {
  const busy = async (driver: Driver) => {
    for (let w = 0; w < 6; w += 1)
      driver.window([
        [1, eu, 100],
        [1, us, 50],
        [2, us, 10],
      ]);
    await driver.planner.forecast({ now: driver.now, windowMs: WINDOW });
    return driver.window([]).plan;
  };

  it('lists the resources with the most expected requests and the PoPs that will receive them', async () => {
    const driver = new Driver();
    const plan = await busy(driver);
    expect(plan).toMatchObject({ basis: 'own', height: 0 });
    // Of what only the other region has requested for an hour, little is expected at this PoP.
    const [own, borrowed] = plan?.forecasts ?? [];
    expect([own?.key16, borrowed?.key16]).toEqual([key(1), key(2)]);
    expect(borrowed!.rate).toBeLessThan(own!.rate / 100);
    const [one, other] = driver.planner.listPlan(10).listed;
    expect(one).toMatchObject({ key16: key(1), targets: members.map(({ id }) => id) });
    expect(other).toMatchObject({ key16: key(2), targets: [members[1]!.id] });
    expect(driver.planner.listPlan(1)).toMatchObject({ resources: 2, listed: [one] });
    expect(driver.planner.listPlan(10, 'pop-0')).toMatchObject({ resources: 1, listed: [one] });
  });

  it('has a forecast for every region, also after a single request', async () => {
    const driver = new Driver();
    await busy(driver);
    driver.window([[3, us, 1]]);
    for (const n of [1, 2, 3]) {
      const { forecasts, borrowed } = driver.planner.explain(key(n), driver.now);
      const regions = [...forecasts, ...borrowed].map(({ region }) => region);
      expect(regions.sort()).toEqual([...CHARTER.regions].sort());
      if (n > 1) expect(borrowed.find(({ region }) => region === eu)?.expected).toBeGreaterThan(0);
    }
  });

  it('expects more of a file from a region that has a greater share in similar files', async () => {
    const driver = new Driver();
    await busy(driver);
    driver.window([[3, us, 1]]);
    const { borrowed } = driver.planner.explain(key(3), driver.now);
    const expectedIn = (wanted: RegionId | undefined) =>
      borrowed.find(({ region }) => region === wanted)?.expected;
    const silent = CHARTER.regions.find((region) => region !== eu && region !== us);
    expect(expectedIn(eu)).toBeGreaterThan(10 * expectedIn(silent)!);
  });

  it('forecasts a steady load better than by the last window, from the first seconds on', () => {
    for (const { error, lastWindow, bias } of youngForecasts([60, 180, 420], 2)) {
      expect(error).toBeLessThan(lastWindow);
      expect(Math.abs(bias - 1)).toBeLessThan(0.05);
    }
  });

  it('does not take the requests of a first instant for a rate', async () => {
    const driver = new Driver();
    driver.window([[1, eu, 20]], 10);
    await driver.planner.forecast({ now: driver.now, windowMs: WINDOW });
    driver.window([], 10);
    const [forecast] = driver.planner.explain(key(1), driver.now).forecasts;
    expect(forecast!.next / 1_000).toBeCloseTo(20, 1);
  });

  it('explains the targets of a resource', async () => {
    const driver = new Driver();
    await busy(driver);
    const { demand, targets } = driver.planner.explain(key(1), driver.now);
    expect(demand).toMatchObject({ requests: 900, size: 1_000, pops: members.map(({ id }) => id) });
    expect(targets).toMatchObject([
      { region: eu, pops: members.map(({ id }) => id) },
      { region: us, pops: members.map(({ id }) => id).reverse(), exclusion: undefined },
    ]);
  });

  it('uses the class prior for short series', () => {
    const driver = new Driver();
    for (let w = 0; w < 6; w += 1) {
      driver.window([
        [1, eu, 10],
        [2, eu, 1],
      ]);
    }
    const series = driver.planner.series(driver.now).map((read) => read());
    expect(series.map((one) => one?.id)).toEqual([key(1) + eu, key(2) + eu]);
    expect(series[0]?.prior).toBeUndefined();
    expect(series[1]?.prior?.requests).toBeGreaterThan(0);
  });

  it('yields to other calls every 64 series', async () => {
    const driver = new Driver();
    for (let w = 0; w < 6; w += 1) {
      driver.window(Array.from({ length: 130 }, (_, n) => [n, eu, 10] as const));
    }
    const pending: number[] = [];
    driver.yielded = () => void pending.push(driver.planner.status().forecasting.pending);
    await driver.planner.forecast({ now: driver.now, windowMs: WINDOW });
    expect(pending).toEqual([130, 66, 2]);
    expect(driver.planner.status().forecasting).toEqual({ pending: 0, done: 130 });
    driver.window([]);
    const { forecasts } = driver.planner.explain(key(129), driver.now);
    expect(forecasts[0]?.mean).toBeGreaterThan(0);
  });
});
