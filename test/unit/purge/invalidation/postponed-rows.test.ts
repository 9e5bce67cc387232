import { describe, expect, it } from 'vitest';
import type { BlobHash } from '../../../../protocol/core/ids.ts';
import { PostponedRows } from '../../../../protocol/replication/catalogue/holdings.ts';
import type { CatalogueRow } from '../../../../protocol/replication/catalogue/messages.ts';
import { variantId } from '../../../../protocol/replication/catalogue/versions.ts';
import { keyIn, popOf } from './pops.ts';

const row = (name: string, time?: number): CatalogueRow => {
  const stamp = { time: time ?? 0, counter: 0, pop: popOf(1) };
  const version = { content: '0'.repeat(64) as BlobHash, size: 1, validator: '', stamp };
  return { id: variantId(keyIn(name), ''), ...(time !== undefined && { version }) };
};

describe('PostponedRows', () => {
  it('keeps the newest row of each variant until it is taken', () => {
    const rows = new PostponedRows();
    rows.add([row('a', 5), row('b', 7), row('c')]);
    rows.add([row('a', 9), row('b', 6)]);
    expect(rows.take()).toEqual([row('b', 7), row('a', 9)]);
    expect(rows.size).toBe(0);
  });

  it('evicts the oldest rows at its limit', () => {
    const rows = new PostponedRows();
    rows.add(Array.from({ length: 5_000 }, (_, n) => row(`page ${n}`, n + 1)));
    const kept = rows.take();
    expect(kept.length).toBeLessThanOrEqual(4_096);
    expect(kept[0]).toEqual(row(`page ${5_000 - kept.length}`, 5_001 - kept.length));
  });
});
