import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { loadOf, scaled, totalOf } from '../../../protocol/demand/flows.ts';
import { divide, FILL } from '../../../protocol/routing/shares.ts';

const POPS = [0, 1, 2, 3, 4];
const rate = (min: number, max: number) =>
  fc.record({ requests: fc.integer({ min, max }), bytes: fc.integer({ min, max }) });
const capacities = fc.array(rate(1, 1_000), { minLength: POPS.length, maxLength: POPS.length });
const requests = (minLength: number) =>
  fc.array(
    fc.record({
      demand: rate(0, 600),
      pops: fc.shuffledSubarray(POPS, { minLength }).map((pops) => Uint16Array.from(pops)),
      isDisplaced: fc.boolean(),
    }),
  );

it('gives all clients of a flow to its own PoPs', () => {
  fc.assert(
    fc.property(requests(1), capacities, (all, limits) => {
      for (const [at, shares] of divide(all, limits).entries()) {
        expect([...shares.values()].reduce((sum, share) => sum + share)).toBeCloseTo(1, 6);
        expect([...shares].every(([pop, share]) => share > 0 && all[at]!.pops.includes(pop))).toBe(true);
      }
    }),
  );
});

it('overfills no PoP while another has room', () => {
  fc.assert(
    fc.property(requests(POPS.length), capacities, (all, limits) => {
      const divided = divide(all, limits);
      const loads = limits.map((limit, pop) =>
        loadOf(totalOf(all.map(({ demand }, at) => scaled(demand, divided[at]!.get(pop) ?? 0))), limit),
      );
      expect(Math.max(...loads) < FILL + 1e-6 || Math.min(...loads) > FILL - 1e-6).toBe(true);
    }),
  );
});

it('moves no client of a small site because of a large one', () => {
  fc.assert(
    fc.property(rate(0, 300), rate(1_000, 100_000), (small, large) => {
      const all = [small, large].map((demand) => ({
        demand,
        pops: Uint16Array.of(0, 1),
        isDisplaced: false,
      }));
      const [kept, moved] = divide(
        all,
        [1_000, 1e6].map((most) => ({ requests: most, bytes: most })),
      );
      expect([...kept!]).toEqual([[0, 1]]);
      expect(moved!.get(1)).toBeGreaterThan(0);
    }),
  );
});
