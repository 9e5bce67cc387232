import { expect, it } from 'vitest';
import { IS_LONG } from '../../support/programs.ts';
import { drawPlot } from './plot.ts';
import { HITS_MIN, promisedOf, shareOfHits } from './run.ts';
import { SHIPPED, simulate } from './simulation.ts';

// With the quick epochs, `npm run sim -- --world habits` plays a seed in some minutes.
it.runIf(IS_LONG)(
  'files are in place before their peaks for four weeks, and those of an audience that has left are given up',
  async () => {
    const outcome = await simulate(drawPlot(1), SHIPPED);
    expect(promisedOf(outcome).length).toBeGreaterThan(150);
    expect(shareOfHits(promisedOf(outcome))).toBeGreaterThanOrEqual(HITS_MIN);
    expect(outcome.late).toEqual([]);
  },
  4 * 3_600_000,
);
