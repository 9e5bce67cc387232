import { describe, expect, it } from 'vitest';
import type { Key16, PopId, SiteId } from '../../../protocol/core/ids.ts';
import { tagOf } from '../../../protocol/core/ports/entries.ts';
import type { Replica } from '../../../protocol/core/replica.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';
import { PeerHoldings } from '../../../protocol/replication/catalogue/holdings.ts';

const NOW = Date.UTC(2026, 0, 5);
const site = 'www' as SiteId;
const keyOf = (file: number) => String(file + 1_000).repeat(8) as Key16;
const OLD = { tag: 7, bytes: 3_000, uses: 0.6, idleMs: 18 * 3_600_000 };

function createPop() {
  const stored = { budgetBytes: 160e6, has: () => false, random: () => undefined };
  const utility = new ReplicaUtility('here' as PopId, stored, new PeerHoldings(), 4_096);
  const store = (file: number, size: number, at: number, source = 'plan') => {
    const replica = {
      key: `a/${file}`,
      key16: keyOf(file),
      site,
      size,
      status: 200,
      source,
      headers: [],
    };
    utility.stored(replica as unknown as Replica, at);
  };
  return { utility, store };
}

describe('A store that old small files have filled', () => {
  it.each(['plan', 'client'])(
    'keeps only the newest large files from a %s until their demand can be known',
    (source) => {
      const { utility, store } = createPop();
      const files = [0, 1, 2, 3];
      for (const file of files) store(file, 4e6, NOW, source);
      const keptAt = (now: number) =>
        files.filter(
          (file) => utility.eviction.onDisk({ key16: keyOf(file) }, now) > utility.eviction.ofEntry(OLD, now),
        );
      expect([keptAt(NOW + 600_000), keptAt(NOW + 7_200_000)]).toEqual([[2, 3], []]);
    },
  );

  it('expects a replica to stay as long as the files that it evicts, although it does not track them', () => {
    const { utility, store } = createPop();
    const chance = () => utility.explain(keyOf(1), NOW)?.copy?.chance;
    utility.expect([{ key16: keyOf(1), site, size: 3_000, rate: 0.001 }], 1_000, NOW);
    utility.cancelOrders();
    store(0, 20e6, NOW - 1_000);
    utility.eviction.evicted({ tag: tagOf(keyOf(0)), bytes: 20e6, uses: 1, idleMs: 0 }, NOW);
    expect(chance()).toBeLessThan(0.01);
    for (let turn = 0; turn < 200; turn += 1) utility.eviction.evicted(OLD, NOW);
    expect(chance()).toBeGreaterThan(0.5);
  });
});
