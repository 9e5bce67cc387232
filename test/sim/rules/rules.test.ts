import { describe, expect, it } from 'vitest';
import { reportOf } from './run.ts';
import { runScenario } from './scenario.ts';

const SEEDS = Array.from({ length: 20 }, (_, at) => at + 1);

describe('The five rules', () => {
  it.each(SEEDS)('hold for seed %i', async (seed) => {
    expect(reportOf({ seed }, await runScenario({ seed }))).toBe('');
  });

  it('are judged on the same history for the same seed', async () => {
    expect(await runScenario({ seed: 3 })).toEqual(await runScenario({ seed: 3 }));
  });
});
