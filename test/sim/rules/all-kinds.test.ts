import { describe, expect, it } from 'vitest';
import { KINDS } from './kinds.ts';
import { reportOf } from './run.ts';
import { runScenario } from './scenario.ts';

const PREFETCHES = ['copies (parts)', 'copies (segments)'];

describe('The five rules', () => {
  it.each([
    { seed: 11, pops: 1, features: ['refreshes', ...PREFETCHES] },
    {
      seed: 6,
      pops: 3,
      features: ['refreshes', 'slices', 'audits', 'copies (demand)'],
    },
  ])('hold for all kinds of traffic on $pops PoPs', async ({ seed, pops, features }) => {
    const options = { seed, pops, kinds: Object.keys(KINDS) };
    const outcome = await runScenario(options);
    expect(reportOf(options, outcome)).toBe('');
    // A cluster that requests nothing on its own would keep the rules, too.
    expect(features.filter((feature) => !outcome.counts[feature])).toEqual([]);
  });
});
