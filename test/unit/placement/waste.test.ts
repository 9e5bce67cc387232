import { describe, expect, it } from 'vitest';
import { ringLayout } from '../../../node/cli/simulation/layout.ts';
import { PresagePolicy } from '../../../node/cli/simulation/presage.ts';
import { Replay } from '../../../node/cli/simulation/replay.ts';
import type { Key16, PopId, RegionId, SiteId } from '../../../protocol/core/ids.ts';
import { SLICE_BYTES, STORED_HEAD_BYTES } from '../../../protocol/core/slices.ts';
import { DemandWindow, type Observation } from '../../../protocol/demand/window.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';
import { PeerHoldings } from '../../../protocol/replication/catalogue/holdings.ts';
import { KINDS } from '../../../protocol/sites/file-types.ts';
import { FLEETING_LOADS, spread } from '../../bench/fleeting-loads.ts';

const CAPACITIES = { storageBudgetMiB: 1, storageFreeMiB: 1, fillKiBps: 1, load: 0, state: 'up' } as const;
const VIDEO = KINDS.indexOf('video');

/** A PoP with much room, which gets the summaries of one other. */
function createPop() {
  const stored = { budgetBytes: 1e10, has: () => false, random: () => undefined };
  const utility = new ReplicaUtility('here' as PopId, stored, new PeerHoldings(), 4_096);
  let at = Date.UTC(2026, 0, 5);
  let files = 0;
  const window = new DemandWindow('other' as PopId, at, 1);
  /**
   * Lets clients of the other PoP request new files. Returns the number of replicas, and a way to request them here.
   */
  return (count: number, clients: readonly number[], traits: Partial<Observation> = {}) => {
    const requests = Array.from({ length: count }, () => String(files++).padStart(32, '0') as Key16).flatMap(
      (key16) =>
        clients.map((clientPrefix): Observation => {
          const place = { site: 'www' as SiteId, region: 'eu' as RegionId };
          return { key16, ...place, bytes: 1e4, size: 1e4, clientPrefix, at, shareable: true, ...traits };
        }),
    );
    for (const request of requests) window.observe(request);
    at += 30_000;
    utility.fold(window.close(at, CAPACITIES), 2);
    const copies = utility.replicateReported(utility.reported, at).length;
    return { copies, follow: () => utility.request(requests.map((request) => ({ ...request, at }))) };
  };
}

describe('Demand at another PoP', () => {
  const CROWD = [1, 2, 3, 4, 5, 6, 7, 8];

  it.each([[[1]], [[1, 1, 1, 1, 1, 1]]])('causes no replicas if one client sweeps a site: %j', (clients) => {
    expect(createPop()(800, clients).copies).toBe(0);
  });

  it('causes a few replicas of popular files at a PoP without clients, but none of live segments', () => {
    expect(createPop()(10, CROWD).copies).toBe(10);
    expect(createPop()(500, CROWD).copies).toBeLessThan(50);
    expect(createPop()(10, CROWD, { kind: VIDEO }).copies).toBe(0);
  });

  it('causes replicas of a popular film in its first minute', () => {
    for (const size of [STORED_HEAD_BYTES, SLICE_BYTES])
      expect(createPop()(1, CROWD, { kind: VIDEO, size }).copies).toBe(1);
  });

  it('is learned without replicas, and apart for sweeps, kinds and sites', () => {
    const elsewhere = createPop();
    for (let epoch = 0; epoch < 10; epoch += 1) {
      const { copies, follow } = elsewhere(10, [1]);
      if (epoch === 0) expect(copies).toBe(0);
      follow();
    }
    expect(elsewhere(100, [1]).copies).toBe(0);
    expect(elsewhere(10, [1], { site: 'other' as SiteId }).copies).toBe(0);
    const segments = Array.from({ length: 5 }, () => elsewhere(20, [1], { kind: VIDEO }).copies);
    expect(segments.at(-1)).toBe(0);
    expect(elsewhere(10, [1]).copies).toBe(10);
  });
});

it.each(['live', 'sweep'] as const)(
  'leaves at most half of the copied bytes unused in a replay: %s',
  (load) => {
    const options = { ...ringLayout(3), storage: 1e11, bandwidth: 50 << 20 };
    const trace = spread(FLEETING_LOADS[load](7, 0.25), 3);
    const { wastedBytes, prefetchedBytes } = new Replay(trace, options, new PresagePolicy()).run();
    expect(wastedBytes).toBeLessThanOrEqual(prefetchedBytes / 2);
  },
);
