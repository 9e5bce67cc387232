import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { SpaceSaving } from '../../../protocol/demand/space-saving.ts';

const stream = fc.array(
  fc.tuple(
    fc.integer({ min: 0, max: 60 }).map((n) => `k${Math.floor(n ** 2 / 60)}`),
    fc.integer({ min: 1, max: 5 }),
  ),
  { maxLength: 400 },
);

test('SpaceSaving never underestimates, and overestimates by at most N / m', () => {
  fc.assert(
    fc.property(stream, fc.integer({ min: 1, max: 40 }), (offers, capacity) => {
      const sketch = new SpaceSaving(capacity, () => undefined);
      const truth = new Map<string, number>();
      for (const [key, weight] of offers) {
        sketch.add(key, weight);
        truth.set(key, (truth.get(key) ?? 0) + weight);
      }
      const total = offers.reduce((sum, [, weight]) => sum + weight, 0);
      const keys = Array.from(sketch.entries(), ({ key }) => key);
      expect(keys.length).toBe(Math.min(capacity, truth.size));
      for (const { key, count, error } of sketch.entries()) {
        const exact = truth.get(key) ?? 0;
        expect(count).toBeGreaterThanOrEqual(exact);
        expect(count - error).toBeLessThanOrEqual(exact);
        expect(error).toBeLessThanOrEqual(total / capacity);
      }
      for (const [key, exact] of truth) if (exact > total / capacity) expect(keys).toContain(key);
    }),
  );
});

test('SpaceSaving sorts entries by count and resets the data of a reused slot', () => {
  fc.assert(
    fc.property(stream, fc.integer({ min: 1, max: 12 }), (offers, capacity) => {
      const sketch = new SpaceSaving(capacity, () => ({ offered: 0 }));
      for (const [key, weight] of offers) sketch.add(key, weight).data.offered += weight;
      const entries = sketch.entries();
      for (const [i, { count, error, data }] of entries.entries()) {
        expect(data.offered).toBe(count - error);
        expect(count).toBeLessThanOrEqual(entries[i - 1]?.count ?? Number.POSITIVE_INFINITY);
      }
    }),
  );
});
