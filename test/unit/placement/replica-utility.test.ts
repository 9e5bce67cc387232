import { describe, expect, it } from 'vitest';
import type { BlobHash, Key16, PopId, RegionId, ResourceKey, SiteId } from '../../../protocol/core/ids.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import type { Observation } from '../../../protocol/demand/window.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';
import { HeldReplica } from '../../../protocol/replication/catalogue/held-replica.ts';
import { PeerHoldings } from '../../../protocol/replication/catalogue/holdings.ts';

const START = Date.UTC(2026, 0, 5);
const MINUTE_MS = 60_000;
const SITE = 'www' as SiteId;
const OTHER = 'other' as PopId;
const key = (n: number) => n.toString(16).padStart(32, '0') as Key16;
const request = (n: number, at: number, client = 1): Observation => ({
  key16: key(n),
  site: SITE,
  region: 'eu' as RegionId,
  bytes: 1_000,
  size: 1_000,
  clientPrefix: client,
  at,
  shareable: true,
});
const replicaOf = (n: number) =>
  new HeldReplica(
    {
      key: '',
      key16: key(n),
      variant: '',
      headers: [],
      tags: [],
      content: String(n) as BlobHash,
      size: 1_000,
      site: SITE,
    } as unknown as Replica,
    { key: '' as ResourceKey, site: undefined, scopes: [] },
  );

function createUtility(trackedResources = 100, stored: readonly number[] = []) {
  const keys = new Set(stored.map(key));
  const has = (key16: Key16) => keys.has(key16);
  const storage = { budgetBytes: 1e6, has, random: () => undefined };
  return new ReplicaUtility('self' as PopId, storage, new PeerHoldings(), trackedResources);
}

/** Runs `save` to completion and returns the snapshot. */
function saved(
  utility: ReplicaUtility,
  now: number,
): ReturnType<ReturnType<ReplicaUtility['save']>['next']>['value'] {
  const saving = utility.save(now);
  for (let step = saving.next(); ; step = saving.next()) if (step.done) return step.value;
}

describe('ReplicaWorth', () => {
  it('ranks early slices above late ones, and those of an old version last', () => {
    const utility = createUtility();
    utility.request([1, 2].map((n) => request(n, START)));
    const of = (index: number, receivedAt = START) =>
      utility.eviction.of({ key16: key(2), slice: { file: key(1), index, receivedAt } }, START);
    expect(of(0)).toBeGreaterThan(of(9));
    expect(of(9)).toBeGreaterThan(of(0, START - 48 * 60 * MINUTE_MS));
  });

  it('restores utility after a restart, decayed by the elapsed time', () => {
    const before = createUtility();
    before.request([request(1, START), request(1, START), request(2, START)]);
    const after = createUtility();
    after.restore(saved(before, START + MINUTE_MS));
    const later = START + 60 * MINUTE_MS;
    for (const n of [1, 2])
      expect(after.eviction.of(replicaOf(n), later)).toBeCloseTo(before.eviction.of(replicaOf(n), later), 8);
    expect(after.eviction.of(replicaOf(1), later)).toBeGreaterThan(after.eviction.of(replicaOf(2), later));
  });

  it('restores co-requested files after a restart', () => {
    const before = createUtility(100, [1, 2]);
    for (let client = 1; client < 6; client += 1)
      before.request([request(1, START, client), request(2, START, client)]);
    const after = createUtility(100, [1]);
    after.restore(saved(before, START));
    const copies = after.request([request(1, START + MINUTE_MS, 9)]);
    expect(copies).toMatchObject([{ key16: key(2), kind: 'companions' }]);
  });

  it('takes no credit for a co-requested file that its client has already requested', () => {
    const stored = [1, 2];
    const before = createUtility(100, stored);
    for (let client = 1; client < 6; client += 1)
      before.request(stored.map((n) => request(n, START, client)));
    const after = createUtility(100, [1]);
    after.restore(saved(before, START));
    expect(after.request(stored.map((n) => request(n, START + MINUTE_MS, 9)))).toEqual([]);
    expect(after.copies.find(({ kind }) => kind === 'companions')).toMatchObject({ bytes: 0, uses: 0 });
  });

  it('restores the outcomes of replicas, counting missing ones as evicted', () => {
    const before = createUtility();
    for (const n of [1, 2, 3]) {
      before.burst({ key16: key(n), size: 1_000, reporter: OTHER, requests: 10 }, START);
      before.copied(key(n), 1_000, START);
    }
    before.request([request(1, START)]);
    const after = createUtility(100, [1, 2]);
    after.restore(saved(before, START));
    const burst = () => after.copies.find(({ kind }) => kind === 'burst');
    expect(burst()).toMatchObject({ copies: 3, bytes: 3_000, usedBytes: 1_000, evictedBytes: 1_000 });
    after.request([request(2, START)]);
    expect(burst()?.usedBytes).toBe(2_000);
  });

  it('restores the most recently requested resources if its capacity was lowered', () => {
    const before = createUtility();
    for (let n = 0; n < 50; n += 1) before.request([request(n, START + n)]);
    const after = createUtility(10);
    after.restore(saved(before, START + MINUTE_MS));
    expect(after.eviction.of(replicaOf(49), START + MINUTE_MS)).toBeGreaterThan(0);
    expect(after.eviction.of(replicaOf(0), START + MINUTE_MS)).toBe(0);
  });

  it('rejects a damaged snapshot without changing its state', () => {
    const before = createUtility();
    before.request([request(1, START)]);
    const snapshot = saved(before, START);
    const after = createUtility();
    for (const damaged of [
      {},
      7,
      { ...snapshot, keys: new Uint8Array(5) },
      { ...snapshot, stay: Number.NaN },
    ])
      expect(() => after.restore(damaged)).toThrow(expect.objectContaining({ code: 'STORE_CORRUPT' }));
    expect(after.eviction.of(replicaOf(1), START)).toBe(0);
  });

  it('orders only one replica of a resource that two PoPs announced', () => {
    const utility = createUtility();
    const announced = [OTHER, 'third' as PopId].map((reporter) => ({
      key16: key(1),
      size: 0,
      reporter,
      requests: 10,
      start: START,
    }));
    expect(utility.announce(announced, START)).toHaveLength(1);
    expect(utility.announce(announced, START + MINUTE_MS)).toEqual([]);
    utility.notReplicated(key(1));
    expect(utility.announce(announced, START + MINUTE_MS)).toHaveLength(1);
  });

  it('replicates the starts of many announced films, although most renditions stay unused', () => {
    const utility = createUtility(1_000);
    const file = (n: number) => ({ key16: key(n), size: 0, reporter: OTHER, requests: 10, start: START });
    for (let film = 0; film < 500; film += 100) {
      expect(utility.announce([file(film)], START)).toHaveLength(1);
      const parts = Array.from({ length: 99 }, (_, n) => ({ ...file(film + 1 + n), isPart: true, bytes: 9 }));
      expect(utility.announce(parts, START).map((one) => utility.extentOf(one))).toEqual(parts.map(() => 9));
    }
  });

  it('ranks by measured latency as soon as there is a measurement', () => {
    const utility = createUtility();
    utility.request([request(1, START)]);
    const assumed = utility.eviction.of(replicaOf(1), START);
    utility.fetchTimes.firstByte(SITE, 2_000);
    expect(utility.eviction.of(replicaOf(1), START)).toBeGreaterThan(3 * assumed);
  });
});
