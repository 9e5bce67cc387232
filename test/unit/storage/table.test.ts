import { expect, it } from 'vitest';
import { EntryTable } from '../../../node/storage/segments/table.ts';
import { BlobTable } from '../../../protocol/core/blob-table.ts';
import { seededRandom } from '../../../protocol/core/ports/random.ts';

it('A sample finds the few large entries among many small ones, also if they are neighbors', () => {
  const random = seededRandom(1);
  const table = new EntryTable(100_000, new BlobTable(0), 0);
  for (let n = 1; n <= 50_000; n += 1) table.add({ tag: random.uint32(), mark: n }, n, 1, n <= 100 ? 1 : 0);
  const drawn = Array.from({ length: 100 }, () => table.sample(0, 'large', 16, random)).flat();
  expect(new Set(drawn.map(({ mark }) => mark)).size).toBe(100);
  expect(table.sample(1, 'small', 16, random)).toEqual([]);
});

it('The table agrees with a map under random changes of colliding keys', () => {
  const random = seededRandom(2);
  const table = new EntryTable(200, new BlobTable(0), 0);
  const model = new Map<number, number>();
  for (let step = 1; step < 5_000; step += 1) {
    const key = random.uint32() % 200;
    const hash = { tag: (key % 20) * 2 ** 25, mark: key };
    const [place, position] = [table.placeOf(hash), 2 ** 53 - step];
    expect(table.find(hash)).toBe(model.get(key) ?? 0);
    model.set(key, position);
    if (!place) table.add(hash, position, 1, 0);
    else if (step % 2 === 0) table.update(place, position);
    else if (model.delete(key)) table.remove(place);
  }
  expect([[...table.batches(7)].flat().length, table.bytesOn(31)]).toEqual([model.size, 64 * model.size]);
});
