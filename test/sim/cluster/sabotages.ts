import { parseArgs } from 'node:util';
import { hunt, MUTATIONS } from './sabotage.ts';

/** Runs every mutation, and prints how often the expected checker detected it. */
const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '20' },
    from: { type: 'string', default: '1' },
    only: { type: 'string' },
  },
});
const seeds = Number(values.seeds);
process.stdout.write(
  '| mutation | PoPs | detected by | in | first seed |\n| --- | --- | --- | --- | --- |\n',
);
let unnoticed = 0;
for (const mutation of MUTATIONS.filter(
  ({ name }) => values.only === undefined || name.includes(values.only),
)) {
  const { caught, others, first } = await hunt(mutation, seeds, Number(values.from));
  if (caught === 0) unnoticed += 1;
  const also = others.length > 0 ? `, others in ${others.length}: ${others[0]!.broken}` : '';
  process.stdout.write(
    `| ${mutation.name} | ${mutation.pops} | ${mutation.by} | ${caught} of ${seeds}${also} | ${first ?? ''} |\n`,
  );
}
process.exitCode = unnoticed > 0 ? 1 : 0;
