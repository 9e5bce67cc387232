import { describe, expect, it } from 'vitest';
import { smooth } from '../../../../protocol/consensus/decision/demand-vector.ts';
import { ABSTAINED, reweigh, SAMPLE_KEYS, scoreOf } from '../../../../protocol/consensus/decision/scoring.ts';
import type { DecidedState } from '../../../../protocol/consensus/decision/state.ts';
import { transition } from '../../../../protocol/consensus/decision/transition.ts';
import {
  genesisStateOf,
  proposal,
  REGIONS,
  requests,
  resource,
  START,
  trust,
  WINDOW,
} from '../../../property/consensus/decision/cluster.ts';

const chain = (height: number) => height.toString(16).padStart(64, '0');
const [EAST] = REGIONS;

/** Actual requests for a key in the window that begins at a height, in thousandths. */
const truth = (number: number, height: number) => 1000 * ((number * 7 + height * 3) % 20);

/** Decides heights at which slot s forecasts the actual demand times `factors[s]`. */
function run(
  factors: readonly number[],
  heights: number,
  state: DecidedState = genesisStateOf(factors.length),
) {
  let now = state;
  const from = now.height + 1;
  for (let height = from; height < from + heights; height += 1) {
    const included = factors.map((factor, slot) => ({
      slot,
      proposal: proposal({
        at: START + height * 1000,
        window: START + height * WINDOW,
        resources: Array.from({ length: 100 }, (_, number) =>
          resource(number, [
            requests(EAST!, { next: factor * truth(number, height), observed: truth(number, height - 2) }),
          ]),
        ),
      }),
    }));
    now = transition(now, chain(height - 1), included, trust);
  }
  return now;
}

describe('The weight of a PoP’s forecasts', () => {
  it('follows their accuracy against the agreed actual demand', () => {
    expect(run([1, 1, 1, 9], 2).members.map(({ weight }) => weight)).toEqual([500, 500, 500, 500]);
    const weights = run([1, 1, 1, 9], 40).members.map(({ weight }) => weight);
    for (const weight of weights.slice(0, 3)) expect(weight).toBeGreaterThan(950);
    expect(weights[3]).toBeLessThan(10);
  });

  it('drops only for a Byzantine PoP when demand is unpredictable', () => {
    // With sparse demand, every PoP's error exceeds the demand itself. That of slot 1 is 1,000 times larger.
    let state = genesisStateOf(5);
    for (let height = 1; height <= 60; height += 1) {
      const actual = (number: number, at: number) => ((number * 7 + at * 13) % 11 === 0 ? 1000 : 0);
      const included = state.members.map((_, slot) => {
        const resources = Array.from({ length: 100 }, (_, number) =>
          resource(number, [
            requests(EAST!, {
              next: slot === 1 ? 400_000 : 300 + 20 * slot,
              observed: actual(number, height - 2),
            }),
          ]),
        );
        return { slot, proposal: proposal({ window: START + height * WINDOW, resources }) };
      });
      state = transition(state, chain(height - 1), included, trust);
    }
    const weights = state.members.map(({ weight }) => weight);
    expect(weights[1]).toBeLessThan(10);
    for (const slot of [0, 2, 3, 4]) expect(weights[slot]).toBeGreaterThan(700);
  });

  it('recovers with accurate forecasts', () => {
    const fallen = run([1, 1, 1, 9], 40);
    expect(run([1, 1, 1, 1], 40, fallen).members[3]?.weight).toBeGreaterThan(950);
  });

  it('stays unchanged while the PoP is absent or there is nothing to score', () => {
    let state = run([1, 1, 1, 9], 20);
    const before = state.members[0]?.weight;
    for (let i = 0; i < 4; i += 1) {
      const included = state.members.map((_, slot) => ({ slot, proposal: undefined }));
      state = transition(state, chain(1), included.slice(1), trust);
    }
    // No PoP reported actual demand for these forecasts, and a missing report does not count as zero.
    expect(state.members[0]?.weight).toBe(before);
    state = transition(state, chain(9), [], trust);
    expect(state.members[0]?.weight).toBe(before);
  });

  it('depends on a sample of 64 keys that changes at every height', () => {
    const a = run([1, 1, 1, 1], 5);
    const [asked, pending] = a.samples.map(({ keys }) => keys.map(({ key16 }) => key16));
    expect(asked).toHaveLength(SAMPLE_KEYS);
    expect(pending).not.toEqual(asked);
  });

  it('follows the specified integer formulas', () => {
    expect(scoreOf(0, 0, 0)).toBe(1000);
    expect(scoreOf(500, 10_000, 0)).toBe(950);
    expect(scoreOf(10_000_000, 10_000, 0)).toBe(1);
    expect(scoreOf(20_000, 10_000, 20_000)).toBe(1000);
    expect(scoreOf(25_000, 10_000, 20_000)).toBe(800);
    expect(scoreOf(10_000_000, 10_000, 20_000)).toBe(2);
    expect(reweigh(500, 1000)).toBe(562);
    expect(reweigh(1, 1)).toBe(1);
  });
});

describe('Demand smoothing', () => {
  it('follows half of a rise and a quarter of a fall, and ignores changes below a sixteenth', () => {
    expect(smooth(1000, 2000)).toBe(1500);
    expect(smooth(1000, 0)).toBe(750);
    expect(smooth(1000, 1062)).toBe(1000);
    expect(smooth(1000, 938)).toBe(1000);
    let value = 5;
    for (let i = 0; i < 20; i += 1) value = smooth(value, 0);
    expect(value).toBe(0);
  });

  const height = (state: DecidedState, regions: Parameters<typeof resource>[1]) =>
    transition(
      state,
      chain(state.height),
      state.members.map((_, slot) => ({
        slot,
        proposal: proposal({ resources: regions.length > 0 ? [resource(1, regions)] : [] }),
      })),
      trust,
    );

  it('adopts the first forecast, ignores jitter and drops resources that are no longer proposed', () => {
    let state = height(genesisStateOf(4), [requests(EAST!, { mean: 10_000 })]);
    expect(state.vector[0]?.regions[0]).toMatchObject({ expected: 10_000 });
    state = height(state, [requests(EAST!, { mean: 10_400 })]);
    expect(state.vector[0]?.regions[0]).toMatchObject({ expected: 10_000 });
    state = height(state, [requests(EAST!, { mean: 20_000 })]);
    expect(state.vector[0]?.regions[0]?.expected).toBe(15_000);
    for (let i = 0; i < 16; i += 1) state = height(state, []);
    expect(state.vector).toEqual([]);
  });
});

describe('Scoring', () => {
  const KEYS = 100;
  interface Step {
    /** Number of the window that the height's proposals forecast. */
    readonly window: number;
    /** By slot: how many windows behind the others its proposal is. */
    readonly late?: Readonly<Record<number, number>>;
    /** Whether all proposals are empty. */
    readonly mute?: boolean;
  }
  const spanOf = (window: number) => START + window * WINDOW;

  /** Decides heights at which all PoPs but the last forecast correctly, and all report the actual demand. */
  function play(steps: readonly Step[], origin = genesisStateOf(4)) {
    let state = origin;
    const asked: number[] = [];
    for (const { window, late = {}, mute = false } of steps) {
      const [sample] = state.samples;
      const about = (sample.window - START) / WINDOW;
      if (sample.keys.length > 0) asked.push(about);
      const wanted = new Set(sample.keys.map(({ key16 }) => key16));
      const included = state.members.map((_, slot) => {
        const own = window - (late[slot] ?? 0);
        const factor = slot === 3 ? 9 : 1;
        const resources = Array.from({ length: KEYS }, (_, number) => {
          const { key16 } = resource(number, []);
          const observed = wanted.has(key16) ? truth(number, about) : 0;
          return resource(number, [requests(EAST!, { next: factor * truth(number, own), observed })]);
        });
        return { slot, proposal: mute ? undefined : proposal({ window: spanOf(own), resources }) };
      });
      state = transition(state, chain(state.height), included, trust);
    }
    return { state, asked, weights: state.members.map(({ weight }) => weight) };
  }
  const sound = ([a, b, c, byzantine]: readonly number[]) => {
    expect(Math.min(a!, b!, c!)).toBeGreaterThan(500);
    expect(new Set([a, b, c]).size).toBe(1);
    expect(byzantine).toBeLessThan(500);
  };

  it('scores every window when there is one height per window', () => {
    const { asked, weights } = play(Array.from({ length: 12 }, (_, window) => ({ window })));
    expect(asked).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    sound(weights);
  });

  it('scores a window once when it spans several heights', () => {
    const { asked, weights } = play(Array.from({ length: 24 }, (_, i) => ({ window: i >> 2 })));
    expect(asked).toEqual([0, 1, 2, 3, 4]);
    sound(weights);
  });

  it('scores the right windows when some have no height', () => {
    const windows = [0, 2, 3, 6, 7, 9, 10, 13, 14, 15];
    const { asked, weights } = play(windows.map((window) => ({ window })));
    expect(asked).toEqual([0, 2, 3, 6, 7, 9, 10, 13]);
    sound(weights);
  });

  it('skips windows whose actual demand is no longer known after a long stall', () => {
    const before = play([0, 1, 2, 3].map((window) => ({ window })));
    const after = play([{ window: 40 }, { window: 41 }], before.state);
    expect(after.weights).toEqual(before.weights);
    const { asked } = play([{ window: 42 }, { window: 43 }], after.state);
    expect(asked).toEqual([40, 41]);
  });

  it('keeps the sample pending at a height with only empty proposals', () => {
    const steps = [{ window: 0 }, { window: 1 }, { window: 2, mute: true }, { window: 2 }, { window: 3 }];
    const { asked, weights } = play(steps);
    expect(asked).toEqual([0, 0, 1]);
    sound(weights);
  });

  it('does not score a proposal for another window', () => {
    const steps = Array.from({ length: 12 }, (_, window) => ({ window, late: { 0: window % 2 } }));
    const { state, weights } = play(steps);
    sound(weights.toSpliced(0, 1, weights[1]!));
    // Slot 0 was scored at only half of the heights, and was correct at those.
    expect(weights[0]).toBeGreaterThan(500);
    expect(weights[0]).toBeLessThan(weights[1]!);
    const always = play(Array.from({ length: 12 }, (_, window) => ({ window, late: { 0: 1 } })));
    expect(always.weights[0]).toBe(500);
    for (const { forecasts } of always.state.samples[1].keys) expect(forecasts[0]).toBe(ABSTAINED);
    for (const { agreed } of state.samples[1].keys) expect(agreed[0]![1] % 1000).toBe(0);
  });

  it('ignores the weight of a PoP that proposes for an earlier window', () => {
    const heavy = genesisStateOf(4);
    const members = heavy.members.map((member, slot) => ({ ...member, weight: slot === 0 ? 1000 : 10 }));
    const included = members.map((_, slot) => ({
      slot,
      proposal: proposal({
        window: spanOf(slot === 0 ? 4 : 5),
        resources: [resource(1, [requests(EAST!, { mean: [900, 100, 300, 200][slot]! })])],
      }),
    }));
    const { vector } = transition({ ...heavy, members }, chain(1), included, trust);
    // Trimming leaves 200 and 300.
    expect(vector[0]?.regions[0]?.expected).toBe(200);
  });
});
