import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { nextControl, smoothSchedule, spreadOverflow } from '../../../protocol/routing/overflow.ts';

const SEED = 20261123;
/** Load up to which a PoP accepts overflow, in sixteenths of its capacity. */
const TARGET = 11;
/** Maximum number of responses by which a PoP may deviate from its share at any time. */
const LAG = 1.5;

const worlds = fc
  .array(fc.record({ load: fc.nat(15), available: fc.boolean() }), { minLength: 1, maxLength: 12 })
  .chain((pops) =>
    fc.record({
      pops: fc.constant(pops.map((pop, at) => ({ id: `pop-${at}`, ...pop }))),
      rows: fc.array(
        fc.array(fc.nat(300), { minLength: pops.length, maxLength: pops.length }).map((distances) => ({
          distanceTo: (at: number) => distances[at]!,
          order: Uint16Array.from(pops.keys())
            .filter((at) => pops[at]!.available)
            .sort((a, b) => distances[a]! - distances[b]! || a - b),
        })),
        { minLength: 1, maxLength: 8 },
      ),
    }),
  );

describe('Overflow', () => {
  it('sends overflow only to available PoPs, up to their target load', () => {
    fc.assert(
      fc.property(worlds, ({ pops, rows }) => {
        const control = nextControl(pops, 1, undefined);
        const { keep } = control;
        const { shares, received } = spreadOverflow(pops, rows, control);
        for (const { id, load, available } of pops) {
          const taken = received.get(id) ?? 0;
          if (taken > 0) expect(available && load + taken <= TARGET + 1e-6, id).toBe(true);
        }
        for (const [row, list] of shares) {
          expect(list[0]![0]).toBe(rows[row]!.order[0]);
          expect(list.reduce((sum, [, share]) => sum + share, 0)).toBeCloseTo(1, 6);
          for (const [pop, share] of list) expect(share >= 0 && pops[pop]!.available).toBe(true);
          // The nearest PoP keeps at least its planned share.
          expect(list[0]![1]).toBeGreaterThanOrEqual(keep.get(pops[list[0]![0]]!.id)! - 1e-6);
        }
      }),
      { seed: SEED, numRuns: 2_000 },
    );
  });

  it('moves the demand of a lost PoP to the nearest PoPs with spare capacity', () => {
    fc.assert(
      fc.property(worlds, fc.array(fc.nat(15), { minLength: 12, maxLength: 12 }), ({ pops, rows }, loads) => {
        const before = { ...nextControl([], 0, undefined), received: new Map<string, number>() };
        const lost = new Map(pops.flatMap(({ id, available }, at) => (available ? [] : [[id, loads[at]!]])));
        const control = nextControl(pops, 1, { ...before, lost });
        expect(control.lost).toEqual(lost);
        const gone = pops.findIndex(({ available }) => !available);
        const orphans = rows.map((row) => ({ ...row, lost: gone < 0 ? undefined : gone }));
        const { shares, received } = spreadOverflow(pops, orphans, control);
        for (const [row, list] of shares) {
          expect(list.reduce((sum, [, share]) => sum + share, 0)).toBeCloseTo(1, 6);
          for (const [pop, share] of list) expect(share >= 0 && pops[pop]!.available).toBe(true);
          if (gone < 0) continue;
          // A PoP gets a share only if all nearer ones are full.
          const { order } = orphans[row]!;
          const farthest = Math.max(...list.map(([pop]) => order.indexOf(pop)));
          for (const pop of order.slice(0, farthest)) {
            const { id, load } = pops[pop]!;
            const full = load + (received.get(id) ?? 0) >= TARGET - 1e-6 || control.keep.get(id)! < 1;
            expect(full, id).toBe(true);
          }
        }
        for (const { id, load } of pops)
          if (received.has(id)) expect(load + received.get(id)!).toBeLessThanOrEqual(TARGET + 1e-6);
      }),
      { seed: SEED, numRuns: 2_000 },
    );
  });

  it('interleaves PoPs so that each stays close to its share', () => {
    const shares = fc.array(fc.integer({ min: 1, max: 100 }), { minLength: 1, maxLength: 6 });
    fc.assert(
      fc.property(shares, (weights) => {
        const total = weights.reduce((a, b) => a + b, 0);
        const schedule = smoothSchedule(
          weights.map((weight, pop) => [pop, weight / total]),
          64,
        );
        const counts = weights.map(() => 0);
        schedule.forEach((pop, turn) => {
          counts[pop]! += 1;
          weights.forEach((weight, at) => {
            expect(Math.abs(counts[at]! - ((turn + 1) * weight) / total)).toBeLessThanOrEqual(LAG);
          });
        });
      }),
      { seed: SEED, numRuns: 200 },
    );
  });
});
