import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { resolve } from 'node:path';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { digestOf } from '../../../../protocol/consensus/agreement/header.ts';
import { Plan, popsOf } from '../../../../protocol/consensus/decision/plan.ts';
import { decodeProposal, encodeProposal } from '../../../../protocol/consensus/decision/proposal.ts';
import { ABSTAINED } from '../../../../protocol/consensus/decision/scoring.ts';
import type { DecidedState } from '../../../../protocol/consensus/decision/state.ts';
import { decodeState, encodeState } from '../../../../protocol/consensus/decision/state-codec.ts';
import { transition } from '../../../../protocol/consensus/decision/transition.ts';
import { seededRandom } from '../../../../protocol/core/ports/random.ts';
import { charterOf } from './charter.ts';
import { genesisStateOf, randomProposal, trust } from './cluster.ts';
import { historyOf, shuffled, statesOf } from './history-of.ts';

const seed = fc.integer({ min: 0, max: 0xffff_ffff });
const size = fc.constantFrom(1, 2, 4, 5, 7, 60);

test('states are identical for any order of proposals and after decoding at every height', () => {
  fc.assert(
    fc.property(seed, size, (from, pops) => {
      const heights = 6;
      const plain = historyOf(from, pops, heights);
      const restored = (state: DecidedState) => decodeState(encodeState(state));
      expect(historyOf(from, pops, heights, { arrange: shuffled(from ^ 0x5555) })).toEqual(plain);
      expect(historyOf(from, pops, heights, { carry: restored })).toEqual(plain);
      expect(new Set(plain).size).toBe(heights);
    }),
    { numRuns: 4 },
  );
});

test('random histories cover rotation, weights, scoring and abstention', () => {
  const states = statesOf(4711, 5, 14);
  expect(new Set(states.map(({ refreshFrom }) => refreshFrom)).size).toBeGreaterThan(3);
  expect(new Set(states.flatMap(({ members }) => members.map(({ weight }) => weight))).size).toBeGreaterThan(
    20,
  );
  const samples = states.map(({ samples: [asked] }) => asked);
  expect(samples.some(({ keys }) => keys.length > 0)).toBe(true);
  expect(samples.some(({ keys }) => keys.length === 0)).toBe(true);
  const forecasts = states.flatMap((state) => state.samples[1].keys.flatMap((one) => one.forecasts));
  expect(forecasts).toContain(ABSTAINED);
});

test('the transition reproduces the recorded hash', () => {
  const hash = createHash('sha256');
  for (const pops of [1, 4, 5, 60]) {
    for (const { vector, refreshFrom, samples, clock, members } of statesOf(815, pops, 10)) {
      const demand = vector.map((one) => [
        ...[one.key16, one.site, one.sizeClass],
        one.regions.map(({ region, expected }) => [region, expected]),
      ]);
      const kept = samples.map((one) => [
        ...[one.window, one.windowMs, one.pops],
        one.keys.map(({ key16, site, sizeClass, agreed, forecasts }) => [
          key16,
          site,
          sizeClass,
          agreed,
          forecasts,
        ]),
      ]);
      const weights = members.map(({ missed, weight, age }) => [missed, weight, age]);
      const times = [clock.at, clock.window, clock.windowMs];
      hash.update(JSON.stringify([demand, refreshFrom, kept, weights, times]));
    }
  }
  // A different hash means different rules. After version 1.0, that requires a new rules version.
  expect(hash.digest('hex')).toBe('bb5ce976621996927e00004141a5c100db9b288402da40dd43e004b99ce3c82f');
});

test('states do not depend on the order of object properties', () => {
  const reversed = <T>(value: T): T => {
    if (Array.isArray(value)) return value.map(reversed) as T;
    if (value === null || typeof value !== 'object' || value instanceof Uint8Array) return value;
    return Object.fromEntries(
      Object.entries(value)
        .reverse()
        .map(([name, part]) => [name, reversed(part)]),
    ) as T;
  };
  fc.assert(
    fc.property(seed, (from) => {
      const other = historyOf(from, 5, 4, {
        arrange: (included) => included.map(reversed),
        carry: reversed,
      });
      expect(other).toEqual(historyOf(from, 5, 4));
    }),
    { numRuns: 4 },
  );
});

test('another process computes the same states', () => {
  const script = resolve(import.meta.dirname, 'history-of.ts');
  const child = (...more: string[]) =>
    JSON.parse(execFileSync(process.execPath, [script, '4711', '60', '6', ...more], { encoding: 'utf8' }));
  const own = historyOf(4711, 60, 6);
  expect(child()).toEqual(own);
  // This run shuffles the proposals and decodes every state from its bytes.
  expect(child('99')).toEqual(own);
});

test('extreme proposals yield a state of bounded integers and a reproducible plan', () => {
  const value = fc.oneof(fc.constantFrom(0, 1, 0x7fff_ffff), fc.integer({ min: 0, max: 0x7fff_ffff }));
  fc.assert(
    fc.property(seed, fc.array(value, { minLength: 8, maxLength: 8 }), (from, extremes) => {
      const random = seededRandom(from);
      const pick = () => extremes[random.uint32() % extremes.length]!;
      let state = genesisStateOf(4);
      for (let height = 1; height <= 4; height += 1) {
        const included = state.members.map((_, slot) => {
          const honest = randomProposal(random, height);
          const byzantine = {
            ...honest,
            at: random.uint32() % 2 === 0 ? Number.MAX_SAFE_INTEGER : 0,
            window: Number.MAX_SAFE_INTEGER - pick(),
            cap: { storageBudgetMiB: pick(), fillKiBps: pick(), load: 15, state: 'up' as const },
            resources: honest.resources.map((resource) => ({
              ...resource,
              sizeClass: pick() % 320,
              regions: resource.regions.map(({ region }) => ({
                region,
                next: pick(),
                mean: pick(),
                observed: pick(),
              })),
            })),
          };
          return { slot, proposal: decodeProposal(encodeProposal(byzantine)) };
        });
        state = transition(state, 'ab'.repeat(32), included, trust);
        const encoded = encodeState(state);
        expect(digestOf(encodeState(decodeState(encoded)))).toBe(digestOf(encoded));
        for (const { expected } of state.vector.flatMap(({ regions }) => regions))
          expect(expected).toSatisfy(Number.isSafeInteger);
        const planOf = (one: DecidedState) => new Plan(one.vector, popsOf(one), charterOf());
        expect(planOf(decodeState(encoded)).hash).toBe(planOf(state).hash);
      }
    }),
    { numRuns: 6 },
  );
});
