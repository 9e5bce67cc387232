import { describe, expect, it } from 'vitest';
import { reportOf } from './run.ts';
import { type Outcome, runScenario } from './scenario.ts';

const SEEDS = Array.from({ length: 20 }, (_, at) => at + 1);

describe('The five rules', () => {
  it.each(SEEDS)('hold for seed %i', async (seed) => {
    expect(reportOf({ seed }, await runScenario({ seed }))).toBe('');
  });

  it.each([
    [1798420039, "a client's request outlasts a change of rules"],
    [1798420008, 'a stored key outlasts a change of rules'],
    [10165, 'a copy of slices outlasts a change of rules'],
    [20106, 'a page for guests is audited'],
  ])('hold for seed %i, in which %s', async (seed) => {
    expect(reportOf({ seed }, await runScenario({ seed }))).toBe('');
  });

  it('hold under rules that change, and that share responses', async () => {
    const options = Array.from({ length: 15 }, (_, at) => ({ seed: 101 + at, kinds: ['ruled'] }));
    const outcomes: Outcome[] = [];
    for (const one of options) outcomes.push(await runScenario(one));
    expect(outcomes.map((outcome, at) => reportOf(options[at]!, outcome)).join('')).toBe('');
    const total = (name: string) => outcomes.reduce((sum, { counts }) => sum + (counts[name] ?? 0), 0);
    expect(total('changes of rules')).toBeGreaterThan(options.length);
    expect(total('hits by a rule')).toBeGreaterThan(100);
  });

  it('are judged on the same history for the same seed', async () => {
    expect(await runScenario({ seed: 3 })).toEqual(await runScenario({ seed: 3 }));
  });
});
