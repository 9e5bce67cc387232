import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { isListed } from '../red-seeds.ts';
import { drawBasicPlot, drawPlot } from './draw/draw.ts';
import { MARKS, marksOf } from './marks.ts';
import { judge } from './oracles/judge.ts';
import { simulate } from './simulation.ts';

/** Each has failed without a fix of the product. */
const FAULT_SEEDS = [
  8, 10, 43, 51, 82, 83, 95, 115, 136, 152, 302, 480, 529, 646, 10_056, 11_326, 40_403, 50_443, 70_348,
  100_333, 101_210, 101_773, 130_452, 131_469, 140_579, 151_318, 180_438, 180_515, 190_557, 196_164, 197_948,
  199_522, 203_312, 205_898, 213_590, 215_543, 216_536,
];
/** An oracle has objected to each, although what happened is right. */
const ALLOWED_SEEDS = [220_460, 222_162];
/** They reach the other marks. After a change of `draw/`, choose them again by what `npm run sim` reports. */
const MARK_SEEDS = [342, 371, 372, 379, 385, 388, 390, 398, 408, 962, 1_172];
/** These have twists, unlike the seeds above. */
const TWISTED_SEEDS = [
  1_000_096, 1_000_243, 1_000_244, 1_000_250, 2_000_039, 2_000_137, 2_000_173, 2_000_332, 2_000_398,
  2_000_503, 2_000_506, 2_000_507, 2_000_530, 2_000_576, 2_000_741, 4_100_004, 4_100_062, 4_100_253,
  4_100_401, 4_100_405, 4_100_977, 4_100_983, 4_101_145, 4_101_245, 4_101_273, 4_101_613, 4_101_922,
  4_200_120, 4_200_513, 4_200_768, 4_201_237, 4_201_387, 4_201_602, 4_201_994, 4_400_427, 4_500_044,
  4_500_077, 4_501_318, 4_501_551, 4_501_880, 4_501_984, 4_600_052, 4_600_646, 4_601_441, 4_601_968,
];

it('no oracle objects to the pinned seeds, which reach every way of a body and every wait', async () => {
  const missed = new Set(Object.keys(MARKS));
  for (const seed of [...FAULT_SEEDS, ...ALLOWED_SEEDS, ...MARK_SEEDS, ...TWISTED_SEEDS]) {
    const isBasic = !TWISTED_SEEDS.includes(seed);
    const history = await simulate(isBasic ? drawBasicPlot(seed) : drawPlot(seed));
    const violations = judge(history).flatMap(({ what }) => (isListed('crowds', what) ? [] : [what]));
    const again = `npm run sim -- --world crowds --seeds 1 --from ${seed}${isBasic ? ' --basic' : ''}`;
    expect.soft(violations, again).toEqual([]);
    for (const mark of marksOf(history)) missed.delete(mark);
  }
  expect([...missed]).toEqual([]);
});

it.each([1, 3])('a seed gives the same history twice, with %i PoPs', async (pops) => {
  const first = await simulate(drawPlot(398, pops));
  expect(first.fetches.length).toBeGreaterThan(0);
  expect(await simulate(drawPlot(398, pops))).toEqual(first);
});

it('the oracles share no code with the product', () => {
  const own = ['editions.ts', 'history.ts', 'plot.ts', '../exceptions.ts'];
  const oracles = ['oracles', 'budgets'].flatMap((folder) =>
    readdirSync(join(import.meta.dirname, folder)).map((name) => join(folder, name)),
  );
  for (const file of [...own, ...oracles]) {
    const imported = readFileSync(join(import.meta.dirname, file), 'utf8').matchAll(/ from '(\.[^']+)'/g);
    for (const [, path = ''] of imported) expect([...own, ...oracles]).toContain(join(file, '..', path));
  }
});

it('an audit that a write overtakes blames nobody', async () => {
  const verdicts = [...(await simulate(drawPlot(4_600_646))).counts.keys()].filter((name) =>
    name.startsWith('audits_total'),
  );
  expect(new Set(verdicts.map((name) => name.split(' ').at(-1)))).toEqual(new Set(['same']));
});
