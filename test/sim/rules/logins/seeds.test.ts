import { expect, it } from 'vitest';
import { seedsUpTo } from '../../../support/seed.ts';
import { drawPlot } from './draw.ts';
import { judge } from './oracle/judge.ts';
import { simulate } from './simulation.ts';

it.each(seedsUpTo(12))('nothing personal leaks from the site of seed %i', async (seed) => {
  const violations = judge(await simulate(drawPlot(seed))).map(({ what }) => what);
  expect(violations, `npm run sim -- --world logins --seeds 1 --from ${seed}`).toEqual([]);
});
