import { describe, expect, it } from 'vitest';
import { UtilityArchive } from '../../../actors/services/storage/utility-archive.ts';
import type { Key16, PopId } from '../../../protocol/core/ids.ts';
import type { Table } from '../../../protocol/core/ports/database.ts';
import { ReplicaUtility } from '../../../protocol/placement/replica-utility.ts';
import { PeerHoldings } from '../../../protocol/replication/catalogue/holdings.ts';
import { CountingMetrics, settled, silentLog } from '../../support/step-clock.ts';

const KEY16 = 'a'.repeat(32) as Key16;
const storage = { budgetBytes: 1_000, has: () => false, random: () => undefined };
const createUtility = () => new ReplicaUtility('self' as PopId, storage, new PeerHoldings(), 100);

function createArchive(rows: Map<string, unknown>) {
  const metrics = new CountingMetrics();
  const learned = {
    get: async (key: string) => rows.get(key),
    put: async (key: string, value: unknown) => void rows.set(key, value),
  } as unknown as Table<unknown>;
  return { metrics, archive: new UtilityArchive({ learned, metrics, log: silentLog, yieldTurn: settled }) };
}

describe('WorthArchive', () => {
  it('restores a saved snapshot', async () => {
    const { archive, metrics } = createArchive(new Map());
    const utility = createUtility();
    utility.announce([{ key16: KEY16, size: 10, reporter: 'other' as PopId, requests: 9, start: 0 }], 0);
    await archive.save(utility, 0);
    const restored = createUtility();
    await archive.restore(restored);
    expect(restored.explain(KEY16, 0)?.bytes).toBe(10);
    expect(metrics.counts.size).toBe(0);
  });

  it('ignores and counts a damaged snapshot', async () => {
    const { archive, metrics } = createArchive(new Map([['worth', { keys: 'damaged' }]]));
    const utility = createUtility();
    await archive.restore(utility);
    expect(utility.explain(KEY16, 0)).toBeUndefined();
    expect(metrics.counts.get('errors_total STORE_CORRUPT')).toBe(1);
  });
});
