import { expect, it } from 'vitest';
import { longIf } from '../../../support/long.ts';
import { isListed } from '../../red-seeds.ts';
import { drawBasicPlot, drawPlot } from './draw.ts';
import { judge } from './oracle/judge.ts';
import { simulate } from './simulation.ts';

/**
 * Between them, these have shown leaks, lost sessions, spent quotas and pictures, refused writes, stale pages, and members
 * who were turned away.
 */
const SEEDS = [
  5, 8, 10, 14, 24, 37, 220_183, 240_230, 260_166, 280_470, 283_164, 283_279, 283_558, 283_596, 283_759,
  284_144, 284_341, 290_120, 290_050, 292_325, 292_427, 295_779, 295_840, 301_351, 301_416, 310_193, 310_317,
  323_116,
];
/** These have twists, unlike the seeds above. */
const TWISTED_SEEDS = [5_100_039, 5_200_189];

// Each takes a quarter of a minute, so CI plays every third.
for (const [at, seed] of [...TWISTED_SEEDS, ...SEEDS].entries())
  it(`the site of seed ${seed} neither leaks nor breaks`, longIf(at % 3 > 0), async () => {
    const isBasic = !TWISTED_SEEDS.includes(seed);
    const plot = isBasic ? drawBasicPlot(seed) : drawPlot(seed);
    const violations = judge(await simulate(plot)).map(({ what }) => what);
    expect(
      violations.filter((what) => !isListed('logins', what)),
      `npm run sim -- --world logins --seeds 1 --from ${seed}${isBasic ? ' --basic' : ''}`,
    ).toEqual([]);
  });
