import { describe, expect, it } from 'vitest';
import { ActorSystem } from '../../../actors/kernel/system.ts';
import type { PopAddresses } from '../../../actors/steering/members.ts';
import { type CheckMode, PROBE_MS } from '../../../actors/steering/prober.ts';
import type { RouterMessage } from '../../../actors/steering/router.ts';
import { createRouter } from '../../../actors/steering/router.ts';
import type { Charter } from '../../../protocol/cluster/charter/charter.ts';
import type { PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { ASSUMED_CAPACITY } from '../../../protocol/routing/load-meter.ts';
import { RoutingTable } from '../../../protocol/routing/table.ts';
import { MAILBOX } from '../../support/mailbox.ts';
import { CountingMetrics, StepClock, settled, silentLog } from '../../support/step-clock.ts';

const eu = 'eu' as RegionId;
const site = 'www' as SiteId;
const addressesOf = (name: string): PopAddresses => ({
  pop: name as PopId,
  name,
  region: eu,
  addressesV4: ['192.0.2.1'],
  addressesV6: [],
  ports: { http: name === 'near' ? 81 : 80, https: 0, dns: 53 },
});
const charter = {
  epochMs: 30_000,
  regions: [eu],
  defaultRegion: eu,
  distances: { eu: { here: 10, near: 5 } },
  sites: [{ id: site, allow: ['*'] }],
} as unknown as Charter;

/** Starts a router on the PoP `here`. Its peer `near` is connected and closer to the clients. */
async function router(check: CheckMode = 'auto') {
  const closed = new Set([81]);
  const clock = new StepClock();
  const connected = new Set<PopId>(['near' as PopId]);
  const certified = new Set(['here', 'near']);
  const behind = new Set<string>();
  let table = RoutingTable.empty();
  let tables = 0;
  let linked: (pop: PopId, up: boolean) => void = () => undefined;
  const metrics = new CountingMetrics();
  const system = new ActorSystem({ clock, log: silentLog, metrics, yieldTurn: settled });
  const actor = system.run(
    system.reference<RouterMessage>('router', MAILBOX),
    createRouter({
      charter: () => charter,
      self: addressesOf('here'),
      check,
      gossip: { publish: async () => undefined, subscribe: () => undefined },
      probes: {
        port: async ({ port }) => (closed.has(port) ? 'failed' : 'answered'),
        origin: async () => true,
        originFailedAt: () => undefined,
      },
      locate: () => undefined,
      describe: () => ({ position: undefined, listeners: [], nameServers: [] }),
      measure: () => ({ flows: [], capacity: ASSUMED_CAPACITY, isSaturated: false }),
      measured: () => undefined,
      steered: () => new Set([site]),
      warm: async () => undefined,
      holders: () => undefined,
      peers: {
        self: 'here' as PopId,
        roundTripMs: () => undefined,
        connected: () => [...connected],
        watch: (listener) => {
          linked = listener;
          return () => undefined;
        },
      },
      isAvoided: () => false,
      follows: (pop) => !behind.has(pop),
      certificateOf: (pop) => (certified.has(pop) ? addressesOf(pop) : undefined),
      publish: (next) => {
        table = next.table;
        tables += 1;
      },
    }),
  );
  await system.start(
    system.group('root', 'one-for-one', { restarts: 1, withinMs: 1_000 }, [actor]),
    () => undefined,
  );
  const chosen = () => table.choose(eu, { site }).map(({ name }) => name);
  const link = (pop: PopId, up: boolean) => linked(pop, up);
  return {
    clock,
    connected,
    certified,
    behind,
    closed,
    link,
    chosen,
    metrics,
    tables: () => tables,
    table: () => table,
  };
}

describe('Router', () => {
  it('leaves out a connected PoP while its release cannot follow the cluster', async () => {
    const { clock, behind, chosen } = await router();
    behind.add('near');
    await clock.advance(1_100);
    expect(chosen()).toEqual(['here']);
    behind.clear();
    await clock.advance(1_100);
    expect(chosen()).toEqual(['near', 'here']);
  });

  it('avoids a PoP after three failed connection checks and restores it after two successful ones', async () => {
    const { clock, connected, chosen } = await router();
    expect(chosen()).toEqual(['near', 'here']);
    connected.clear();
    await clock.advance(1_000);
    expect(chosen()).toEqual(['near', 'here']);
    await clock.advance(520);
    expect(chosen()).toEqual(['here']);
    connected.add('near' as PopId);
    await clock.advance(500);
    expect(chosen()).toEqual(['here']);
    await clock.advance(500);
    expect(chosen()).toEqual(['near', 'here']);
  });

  it('counts a disconnect as a failure but tolerates an immediate reconnect', async () => {
    const { clock, connected, link, chosen } = await router();
    const near = 'near' as PopId;
    for (let i = 0; i < 5; i += 1) {
      link(near, false);
      await clock.advance(0);
      link(near, true);
      await clock.advance(500);
      expect(chosen()).toEqual(['near', 'here']);
    }
    connected.clear();
    link(near, false);
    await clock.advance(1_020);
    expect(chosen()).toEqual(['here']);
  });

  it('follows the first health check immediately, and later ones only after several in a row', async () => {
    const { clock, closed, chosen, metrics } = await router('http');
    const checked = async (near: boolean) => {
      closed[near ? 'delete' : 'add'](81);
      await clock.advance(PROBE_MS);
    };
    await clock.advance(50);
    expect(chosen()).toEqual(['here']);
    await checked(true);
    await checked(true);
    expect(chosen()).toEqual(['near', 'here']);
    await checked(false);
    await checked(false);
    expect(chosen()).toEqual(['near', 'here']);
    await checked(false);
    expect(chosen()).toEqual(['here']);
    expect(metrics.counts.get('routing_health_changes_total service sick')).toBe(2);
  });

  it('fails no PoP for a port that no certificate has', async () => {
    const { clock, chosen } = await router('https');
    await clock.advance(PROBE_MS);
    expect(chosen()).toEqual(['near', 'here']);
  });

  it('publishes one table for many simultaneous changes', async () => {
    const { clock, link, tables } = await router();
    const before = tables();
    for (let i = 0; i < 50; i += 1) link('near' as PopId, true);
    await clock.advance(20);
    expect(tables() - before).toBe(1);
  });

  it('keeps its table between two measurements while nothing changes', async () => {
    const { clock, table } = await router();
    const seen = new Set<RoutingTable>();
    for (let second = 0; second < 30; second += 1) {
      await clock.advance(1_000);
      seen.add(table());
    }
    expect(seen.size).toBeLessThanOrEqual(4);
  });

  it('forgets a PoP that has left the cluster', async () => {
    const { clock, certified, chosen } = await router();
    certified.delete('near');
    await clock.advance(1_020);
    expect(chosen()).toEqual(['here']);
  });
});
