import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { bodyLimit } from '../../../../protocol/consensus/agreement/bodies.ts';
import {
  decodeProposal,
  encodeProposal,
  type ForecastProposal,
  type ProposedRegion,
  proposalBytesMax,
} from '../../../../protocol/consensus/decision/proposal.ts';
import { buildProposal, type ProposalView } from '../../../../protocol/consensus/decision/proposer.ts';
import { NO_SAMPLE, type Sample } from '../../../../protocol/consensus/decision/scoring.ts';
import { committeesOf, type DecidedState } from '../../../../protocol/consensus/decision/state.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import type { RegionId, SiteId } from '../../../../protocol/core/ids.ts';
import { SIZE_CLASS_MAX, sizeClassOf, sizeOfClass } from '../../../../protocol/core/math/size-class.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { encode } from '../../../../protocol/core/wire/codec.ts';
import {
  genesisStateOf,
  key16,
  proposal,
  REGIONS,
  randomProposal,
  requests,
  resource,
  SITES,
  START,
  WINDOW,
} from './cluster.ts';

const value = fc.integer({ min: 0, max: 0x7fff_ffff });
const region = fc.constantFrom<RegionId>(...REGIONS);
const site = fc.constantFrom<SiteId>(...SITES);
const byRegion = (a: ProposedRegion, b: ProposedRegion) => (a.region < b.region ? -1 : 1);
const regions = fc
  .uniqueArray(fc.record({ region, next: value, mean: value, observed: value }), {
    selector: (one) => one.region,
    maxLength: 4,
  })
  .map((list) => list.sort(byRegion));
const resources = fc.uniqueArray(
  fc.record({
    key16: fc.integer({ min: 0, max: 1000 }).map(key16),
    site,
    sizeClass: fc.integer({ min: 0, max: SIZE_CLASS_MAX }),
    regions,
  }),
  { selector: (one) => one.key16, maxLength: 20 },
);
const bodies: fc.Arbitrary<ForecastProposal> = fc
  .record({
    resources,
    at: fc.maxSafeNat(),
    window: fc.maxSafeNat(),
    windowMs: fc.integer({ min: 1, max: 0x7fff_ffff }),
    rulesMin: fc.integer({ min: 1, max: 3 }),
    rulesMax: fc.integer({ min: 3, max: 9 }),
    cap: fc.record({
      storageBudgetMiB: value,
      fillKiBps: value,
      load: fc.integer({ min: 0, max: 15 }),
      state: fc.constantFrom('up' as const, 'drain' as const, 'sick' as const),
    }),
    operations: fc.array(fc.uint8Array({ minLength: 1, maxLength: 50 }), { maxLength: 4 }),
  })
  .map(proposal);

describe('Proposal codec', () => {
  test('round-trips every proposal', () => {
    fc.assert(
      fc.property(bodies, (body) => {
        expect(decodeProposal(encodeProposal(body))).toEqual(body);
      }),
    );
  });

  test('rejects hostile bytes with a code, or decodes them to values within bounds', () => {
    const mutated = fc
      .tuple(bodies, fc.array(fc.tuple(fc.nat(), fc.integer({ min: 0, max: 255 })), { maxLength: 4 }))
      .map(([body, changes]) => {
        const bytes = encodeProposal(body);
        for (const [at, to] of changes) bytes[at % bytes.length] = to;
        return bytes;
      });
    fc.assert(
      fc.property(fc.oneof(mutated, fc.uint8Array({ maxLength: 200 })), (bytes) => {
        let decoded: ForecastProposal;
        try {
          decoded = decodeProposal(bytes);
        } catch (error) {
          expect(error).toBeInstanceOf(PresageError);
          expect((error as PresageError).code).toMatch(/^WIRE_/);
          return;
        }
        expect(decodeProposal(encodeProposal(decoded))).toEqual(decoded);
        for (const one of decoded.resources) {
          for (const { region: _, ...numbers } of one.regions) {
            for (const number of Object.values(numbers)) {
              expect(Number.isSafeInteger(number) && number >= 0 && number <= 0x7fff_ffff).toBe(true);
            }
          }
        }
      }),
      { numRuns: 1000 },
    );
  });

  test.each<[string, (row: unknown[]) => unknown[]]>([
    ['resources out of order', (row) => row.with(7, [...(row[7] as unknown[])].reverse())],
    ['a resource twice', (row) => row.with(7, [(row[7] as unknown[])[0], (row[7] as unknown[])[0]])],
    ['a fraction', (row) => row.with(3, 1.5)],
    ['a negative count', (row) => row.with(7, [[new Uint8Array(16), 0, 1, [0, -1, 0, 0]]])],
    ['a fractional count', (row) => row.with(7, [[new Uint8Array(16), 0, 1, [0, 0.5, 0, 0]]])],
    ['a region that is not named', (row) => row.with(7, [[new Uint8Array(16), 0, 1, [9, 0, 0, 0]]])],
    ['a site that is not named', (row) => row.with(7, [[new Uint8Array(16), 9, 1, []]])],
    ['a region twice', (row) => row.with(7, [[new Uint8Array(16), 0, 1, [0, 0, 0, 0, 0, 0, 0, 0]]])],
    ['a region with a field missing', (row) => row.with(7, [[new Uint8Array(16), 0, 1, [0, 0, 0]]])],
    ['a window of length 0', (row) => row.with(5, 0)],
    ['rulesMin above rulesMax', (row) => row.with(1, 5).with(2, 4)],
    ['sites out of order', (row) => row.with(9, [...(row[9] as unknown[])].reverse())],
    ['an unknown format version', (row) => row.with(0, 2)],
    ['an extra field', (row) => [...row, 1]],
  ])('refuses %s', (_, change) => {
    const bytes = encodeProposal(
      proposal({
        resources: [
          resource(1, [requests(REGIONS[0]!)]),
          resource(2, [requests(REGIONS[1]!)], { site: SITES[1]! }),
        ],
      }),
    );
    const key = (n: number) => Buffer.from(key16(n), 'hex');
    const [first, second] = [1, 2].sort((a, b) => Buffer.compare(key(a), key(b)));
    const row = [
      ...[1, 1, 1, 5, 5, 5, [1, 1, 1, 0]],
      [first, second].map((n, i) => [key(n!), i, 120, [i, 1, 1, 1]]),
      ...[[], [...SITES], REGIONS.slice(0, 2)],
    ];
    expect(() => decodeProposal(encode(row))).not.toThrow();
    expect(() => decodeProposal(encode(change(row)))).toThrow(PresageError);
    expect(() => decodeProposal(bytes, bytes.length - 1)).toThrow(PresageError);
  });
});

const viewOf = (change: Partial<ProposalView>): ProposalView => ({
  ...proposal(),
  forecasts: [],
  observed: () => 7,
  isForecaster: () => true,
  ...change,
});
const forecast = (n: number, mean: number) =>
  resource(n, [requests(REGIONS[0]!, { next: mean >> 6, mean, observed: 0 })]);

describe('buildProposal', () => {
  test('drops the least requested resources to fit the size limit', () => {
    const random = seededRandom(3);
    const forecasts = Array.from({ length: 9000 }, (_, n) => forecast(n, 1 + (random.uint32() % 100_000)));
    for (const size of [1, 30, 300]) {
      const state = genesisStateOf(size);
      const body = buildProposal(viewOf({ forecasts }), state, committeesOf(state));
      expect(body.length).toBeLessThanOrEqual(proposalBytesMax(size));
      const proposed = decodeProposal(body).resources;
      // Either the bytes or the number of resources is the limit.
      expect(Math.max(body.length / proposalBytesMax(size), proposed.length / 8_192)).toBeGreaterThan(0.85);
      const kept = new Set(proposed.map(({ key16: key }) => key));
      const meansOf = (isKept: boolean) =>
        forecasts.filter((one) => kept.has(one.key16) === isKept).map(({ regions: [one] }) => one!.mean);
      // Within a factor of two, a hash decides.
      expect(2 * Math.min(...meansOf(true))).toBeGreaterThanOrEqual(Math.max(...meansOf(false)));
    }
  });

  const sampleOf = (numbers: readonly number[]): Sample => ({
    window: START - 2 * WINDOW,
    windowMs: WINDOW,
    pops: [],
    keys: numbers.map((n) => ({
      key16: key16(n),
      site: SITES[1]!,
      sizeClass: 90,
      forecasts: [],
      agreed: [[REGIONS[2]!, 5]] as const,
    })),
  });
  const built = (view: ProposalView, state: DecidedState) =>
    decodeProposal(buildProposal(view, state, committeesOf(state))).resources;

  test('always includes the actual demand of scored keys, unless the PoP abstains', () => {
    const state: DecidedState = { ...genesisStateOf(16), samples: [sampleOf([77, 100]), NO_SAMPLE] };
    const asked: unknown[] = [];
    const observed = (...question: unknown[]) => asked.push(question) && 7;
    const forecasts = Array.from({ length: 9000 }, (_, n) => forecast(n + 100, 5000));
    const view = viewOf({ forecasts, observed });
    const proposed = new Map(built(view, state).map((one) => [one.key16, one]));
    expect(proposed.get(key16(77))).toEqual({
      key16: key16(77),
      site: SITES[1],
      sizeClass: 90,
      regions: [requests(REGIONS[2]!, { next: 0, mean: 0, observed: 7 })],
    });
    expect(proposed.get(key16(100))?.regions).toEqual([
      requests(REGIONS[0]!, { next: 5000 >> 6, mean: 5000, observed: 7 }),
      requests(REGIONS[2]!, { next: 0, mean: 0, observed: 7 }),
    ]);
    expect(asked).toContainEqual([key16(77), REGIONS[2], START - 2 * WINDOW, WINDOW]);
    expect(built({ ...view, abstains: true }, state)).toEqual([]);
  });

  test('lists the resources due for a refresh, and others only if they would change the decision', () => {
    const vector = [1, 2, 3, 4]
      .map((n) => ({
        key16: key16(n),
        site: SITES[0]!,
        sizeClass: 120,
        regions: [{ region: REGIONS[0]!, expected: 5000 }],
      }))
      .sort((a, b) => (a.key16 < b.key16 ? -1 : 1));
    // Only the last key is due for a refresh.
    const state: DecidedState = { ...genesisStateOf(4), vector, refreshFrom: vector[3]!.key16 };
    const means = new Map([
      ...[[vector[0]!.key16, 5100] as const, [vector[1]!.key16, 7000] as const],
      ...[[vector[2]!.key16, 4900] as const, [vector[3]!.key16, 5000] as const],
    ]);
    const forecasts = [1, 2, 3, 4, 5].map((n) => forecast(n, means.get(key16(n)) ?? 3000));
    const keys = built(viewOf({ forecasts }), state).map(({ key16: key }) => key);
    expect(keys.sort()).toEqual([vector[1]!.key16, vector[3]!.key16, key16(5)].sort());
  });

  test('accepts the encoding of any honest proposal', () => {
    fc.assert(
      fc.property(fc.integer(), (seed) => {
        const body = encodeProposal(randomProposal(seededRandom(seed), 1));
        expect(() => decodeProposal(body, proposalBytesMax(5))).not.toThrow();
      }),
    );
  });
});

test('agreement and the proposal codec use the same size limit', () => {
  for (let size = 1; size <= 512; size += 1) expect(proposalBytesMax(size)).toBe(bodyLimit(size));
});

test('a size class is never below the true size, and at most an eighth above', () => {
  fc.assert(
    fc.property(fc.integer({ min: 0, max: 2 ** 40 }), (bytes) => {
      const rounded = sizeOfClass(sizeClassOf(bytes));
      expect(rounded).toBeGreaterThanOrEqual(bytes);
      expect(rounded).toBeLessThanOrEqual(bytes + bytes / 8);
    }),
  );
  for (let c = 1; c <= SIZE_CLASS_MAX; c += 1) expect(sizeOfClass(c)).toBeGreaterThan(sizeOfClass(c - 1));
});
