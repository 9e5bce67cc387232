import { expect, it } from 'vitest';
import { IS_LONG } from '../../support/programs.ts';
import { drawPlot } from './plot.ts';
import { HITS_MIN, promisedOf, shareOfHits } from './run.ts';
import { SHIPPED, simulate } from './simulation.ts';

// A day takes minutes with the shipped epochs. `npm run sim -- --world habits` plays all four weeks with quick ones, and
// in some hours with `--shipped`.
it.runIf(IS_LONG)(
  'files are in place before their daily peaks within a week, with the shipped epochs',
  async () => {
    const outcome = await simulate({ ...drawPlot(1), days: 7 }, SHIPPED);
    expect(promisedOf(outcome).length).toBeGreaterThan(30);
    expect(shareOfHits(promisedOf(outcome))).toBeGreaterThanOrEqual(HITS_MIN);
  },
  2 * 3_600_000,
);
