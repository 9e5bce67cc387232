import { expect, it } from 'vitest';
import { EntryTable } from '../../../node/storage/segments/table.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

it('A sample finds the few entries that are left in a large table', () => {
  const random = seededRandom(1);
  const table = new EntryTable(4_000_000);
  table.forgetDeletions(0, 0);
  // Neighbors, so that removals move entries from one block to another.
  const hashes = Array.from({ length: 500 }, (_, mark) => ({ tag: 2 ** 32 - 1 - 500 * mark, mark }));
  for (const hash of hashes) table.set(hash, 1, 1, 0);
  for (const hash of hashes.slice(2)) table.remove(hash);
  const sample = table.sample(2, random);
  expect(sample.map(({ hash }) => hash.mark < 2)).toEqual([true, true]);
  for (const hash of hashes) table.remove(hash);
  expect(table.sample(2, random)).toEqual([]);
});
