import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { quorumOf } from '../../../../protocol/consensus/agreement/quorum.ts';
import {
  aggregate,
  agreedReading,
  type Electorate,
  TrimmedMedian,
  type WeightedProposal,
} from '../../../../protocol/consensus/decision/aggregation.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { proposal, REGIONS, randomProposal, requests, resource, SITES } from './cluster.ts';

const value = fc.integer({ min: 0, max: 0x7fff_ffff });
const weight = fc.integer({ min: 1, max: 1000 });
const wholeRoster = (maxFaulty: number): Electorate => ({ maxFaulty, committee: () => undefined });

interface Input {
  readonly value: number;
  readonly weight: number;
  readonly slot: number;
}

/** Reference implementation of the weighted, trimmed median. */
function asSpecified(inputs: readonly Input[], b: number): number {
  const list = [...inputs];
  for (let pad = 0; list.length < 2 * b + 1; pad += 1) list.push({ value: 0, weight: 1, slot: 10_000 + pad });
  list.sort((x, y) => x.value - y.value || x.slot - y.slot);
  const kept = list.slice(b, list.length - b);
  const total = kept.reduce((sum, one) => sum + one.weight, 0);
  let sum = 0;
  for (const one of kept) {
    sum += one.weight;
    if (2 * sum >= total) return one.value;
  }
  return 0;
}

const medianOf = (inputs: readonly Input[], maxFaulty: number): number => {
  const median = new TrimmedMedian();
  for (const one of inputs) median.add(one.value, one.weight, one.slot);
  return median.take(maxFaulty);
};

describe('TrimmedMedian', () => {
  const small = fc.oneof(fc.integer({ min: 0, max: 3 }), value);
  const lists = fc.array(fc.tuple(small, weight), { maxLength: 24 });

  test('matches the reference implementation for any input order', () => {
    fc.assert(
      fc.property(lists, fc.integer({ min: 0, max: 8 }), fc.integer(), (pairs, maxFaulty, shuffle) => {
        const inputs = pairs.map(([v, w], slot) => ({ value: v, weight: w, slot }));
        const random = seededRandom(shuffle);
        const shuffled = inputs
          .map((one) => ({ one, at: random.uint32() }))
          .sort((x, y) => x.at - y.at)
          .map(({ one }) => one);
        expect(medianOf(inputs, maxFaulty)).toBe(asSpecified(inputs, maxFaulty));
        expect(medianOf(shuffled, maxFaulty)).toBe(asSpecified(inputs, maxFaulty));
      }),
      { numRuns: 500 },
    );
  });

  test('stays within the honest range for any Byzantine values and weights', () => {
    fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 31 }).chain((n) => {
          const { maxFaulty } = quorumOf(n);
          return fc.tuple(
            fc.array(fc.tuple(value, weight), { minLength: n - maxFaulty, maxLength: n - maxFaulty }),
            fc.array(fc.tuple(small, weight), { minLength: 0, maxLength: maxFaulty }),
            fc.constant(maxFaulty),
            fc.integer(),
          );
        }),
        ([honest, forged, maxFaulty, shuffle]) => {
          const random = seededRandom(shuffle);
          const slots = [...honest.keys(), ...forged.map((_, i) => honest.length + i)]
            .map((slot) => ({ slot, at: random.uint32() }))
            .sort((x, y) => x.at - y.at);
          const inputs = [...honest, ...forged].map(([v, w], i) => ({
            value: v,
            weight: w,
            slot: slots[i]!.slot,
          }));
          const result = medianOf(inputs, maxFaulty);
          const values = honest.map(([v]) => v);
          expect(result).toBeGreaterThanOrEqual(Math.min(...values));
          expect(result).toBeLessThanOrEqual(Math.max(...values));
        },
      ),
      { numRuns: 500 },
    );
  });
});

const proposalsOf = (seed: number, size: number): WeightedProposal[] => {
  const random = seededRandom(seed);
  return Array.from({ length: size }, (_, slot) => ({
    slot,
    weight: 1 + (random.uint32() % 1000),
    proposal: randomProposal(random, 1),
  }));
};

test('the aggregate stays within the honest range with up to b Byzantine PoPs', () => {
  const coordinates = ['next', 'mean', 'observed'] as const;
  fc.assert(
    fc.property(fc.integer(), fc.constantFrom(4, 7, 10, 13), fc.boolean(), (seed, size, inflate) => {
      const { maxFaulty } = quorumOf(size);
      const proposals = proposalsOf(seed, size);
      const tampered = proposals.map((weighted) => {
        if (weighted.slot >= maxFaulty) return weighted;
        const resources = weighted.proposal.resources.map((one) => ({
          ...one,
          sizeClass: inflate ? 319 : 0,
          regions: REGIONS.map((region) =>
            requests(
              region,
              inflate ? { next: 0x7fff_ffff, mean: 0x7fff_ffff, observed: 0 } : { next: 0, mean: 0 },
            ),
          ),
        }));
        return { ...weighted, weight: 1000, proposal: { ...weighted.proposal, resources } };
      });
      const honest = tampered.slice(maxFaulty);
      for (const { key16, regions } of aggregate(tampered, wholeRoster(maxFaulty))) {
        for (const one of regions) {
          const values = honest.map(({ proposal: p }) =>
            p.resources.find((e) => e.key16 === key16)?.regions.find((c) => c.region === one.region),
          );
          for (const name of coordinates) {
            const inputs = values.map((v) => v?.[name] ?? 0);
            expect(one[name]).toBeGreaterThanOrEqual(Math.min(...inputs));
            expect(one[name]).toBeLessThanOrEqual(Math.max(...inputs));
          }
        }
      }
    }),
    { numRuns: 40 },
  );
});

test('every coordinate of the aggregate is the median of the proposals that list it', () => {
  const coordinates = ['next', 'mean', 'observed'] as const;
  fc.assert(
    fc.property(fc.integer(), fc.constantFrom(1, 4, 7, 13), fc.boolean(), (seed, size, alike) => {
      const { maxFaulty } = quorumOf(size);
      const proposals = proposalsOf(seed, size).map((weighted, _, all) =>
        alike && weighted.slot > maxFaulty ? { ...weighted, proposal: all[0]!.proposal } : weighted,
      );
      const agreed = new Map(aggregate(proposals, wholeRoster(maxFaulty)).map((one) => [one.key16, one]));
      for (const key16 of new Set(proposals.flatMap(({ proposal: p }) => p.resources.map((e) => e.key16)))) {
        for (const region of REGIONS) {
          const listed = proposals.flatMap(({ slot, weight: w, proposal: p }) => {
            const found = p.resources
              .find((e) => e.key16 === key16)
              ?.regions.find((c) => c.region === region);
            return found === undefined ? [] : [{ slot, weight: w, cell: found }];
          });
          const result = agreed.get(key16)?.regions.find((c) => c.region === region);
          for (const name of coordinates) {
            const inputs = listed.map(({ slot, weight: w, cell: c }) => ({
              slot,
              weight: w,
              value: c[name],
            }));
            expect(result?.[name] ?? 0).toBe(asSpecified(inputs, maxFaulty));
          }
        }
      }
    }),
    { numRuns: 20 },
  );
});

test('the aggregate does not depend on the order of proposals', () => {
  fc.assert(
    fc.property(fc.integer(), fc.constantFrom(1, 4, 7), (seed, size) => {
      const proposals = proposalsOf(seed, size);
      const { maxFaulty } = quorumOf(size);
      expect(aggregate([...proposals].reverse(), wholeRoster(maxFaulty))).toEqual(
        aggregate(proposals, wholeRoster(maxFaulty)),
      );
    }),
    { numRuns: 30 },
  );
});

test('the aggregate includes a resource only if more than b PoPs list it', () => {
  fc.assert(
    fc.property(fc.constantFrom(4, 5, 7, 10, 13, 30), fc.integer({ min: 0, max: 12 }), (size, listers) => {
      const { maxFaulty } = quorumOf(size);
      const listing = Math.min(listers, size);
      const proposals = Array.from({ length: size }, (_, slot) => ({
        slot,
        weight: 1000,
        proposal: proposal({ resources: slot < listing ? [resource(1, [requests(REGIONS[0]!)])] : [] }),
      }));
      const agreed = aggregate(proposals, wholeRoster(maxFaulty));
      expect(agreed.length).toBe(listing > maxFaulty ? 1 : 0);
    }),
    { numRuns: 60 },
  );
});

test('the aggregate ignores up to b proposals that assign a resource to the wrong site', () => {
  const proposals = Array.from({ length: 7 }, (_, slot) => ({
    slot,
    weight: 500,
    proposal: proposal({
      resources: [
        slot < 2
          ? resource(1, [requests(REGIONS[0]!, { mean: 0x7fff_ffff })], { site: SITES[1]!, sizeClass: 1 })
          : resource(1, [requests(REGIONS[0]!)]),
      ],
    }),
  }));
  const [agreed] = aggregate(proposals, wholeRoster(2));
  expect(agreed).toMatchObject({ site: SITES[0], sizeClass: 120 });
  expect(agreed?.regions[0]?.mean).toBe(20_000);
});

test('the aggregate counts only the proposals of a key’s committee', () => {
  const proposals = Array.from({ length: 20 }, (_, slot) => ({
    slot,
    weight: 500,
    proposal: proposal({
      resources: [resource(1, [requests(REGIONS[0]!, { mean: slot < 13 ? 100 : 900 })])],
    }),
  }));
  const electorate: Electorate = {
    maxFaulty: 4,
    committee: () => Array.from({ length: 13 }, (_, slot) => slot),
  };
  expect(aggregate(proposals, electorate)[0]?.regions[0]?.mean).toBe(100);
});

test('agreedReading needs at least 2b + 1 proposals', () => {
  const proposals = [5, 900, 7].map((at, slot) => ({ slot, weight: 1, proposal: proposal({ at }) }));
  expect(agreedReading(proposals, 1, ({ at }) => at)).toBe(7);
  expect(agreedReading(proposals.slice(0, 2), 1, ({ at }) => at)).toBeUndefined();
});
