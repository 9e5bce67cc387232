import { expect, it } from 'vitest';
import { IS_LONG } from '../../support/programs.ts';
import { drawPlot } from './plot.ts';
import { HITS_MIN, promisedOf, shareOfHits } from './run.ts';
import { QUICK, SHIPPED, simulate } from './simulation.ts';

it(
  'files are in place before their peaks for four weeks, and those of an audience that has left are given up',
  async () => {
    const outcome = await simulate(drawPlot(1), IS_LONG ? SHIPPED : QUICK);
    expect(promisedOf(outcome).length).toBeGreaterThan(150);
    expect(shareOfHits(promisedOf(outcome))).toBeGreaterThanOrEqual(HITS_MIN);
    expect(outcome.late).toEqual([]);
  },
  IS_LONG ? 4 * 3_600_000 : undefined,
);
