import { parseArgs } from 'node:util';
import { MUTATIONS, prepare } from './defects.ts';

/** Runs every mutation, and prints how often each invariant detected it, next to the required share. */
const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '100' },
    from: { type: 'string', default: '1' },
    only: { type: 'string' },
  },
});

const row = (cells: readonly string[]) => process.stdout.write(`| ${cells.join(' | ')} |\n`);
const percent = (share: number) => `${(100 * share).toFixed(1)} %`;
row(['mutation', 'attack', 'detected', 'share', 'required', 'by', 'first seed', 'wrong without it']);
row(['---', '---', '---', '---', '---', '---', '---', '---']);
const chosen = MUTATIONS.filter(({ name }) => values.only === undefined || name.includes(values.only));
const from = Number(values.from);
const seeds = Array.from({ length: Number(values.seeds) }, (_, index) => from + index);
let short = 0;
for (const mutation of chosen) {
  const play = await prepare(mutation);
  const noticed = seeds.flatMap((seed) => {
    const broken = play(seed);
    return broken === undefined ? [] : [{ seed, promise: broken.split(':')[0]! }];
  });
  const blamed = seeds.filter((seed) => play(seed, true) !== undefined);
  const share = noticed.length / seeds.length;
  if (share < mutation.target || blamed.length > 0) short += 1;
  const promises = Object.entries(Object.groupBy(noticed, ({ promise }) => promise));
  row([
    ...[
      mutation.name,
      mutation.attack ?? mutation.lies?.join() ?? 'at random',
      `${noticed.length} of ${seeds.length}`,
    ],
    ...[percent(share), percent(mutation.target)],
    promises.map(([promise, all = []]) => `${promise} ${all.length}`).join(', '),
    String(noticed[0]?.seed ?? ''),
    blamed.length > 0 ? `seeds ${blamed.join()}` : '0',
  ]);
}
process.stdout.write(`${chosen.length - short} passed, ${short} failed\n`);
process.exitCode = short > 0 ? 1 : 0;
