import { randomInt } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { Argument, Command } from 'commander';
import { table } from '../../node/platform/terminal.ts';
import { ROOT } from '../support/package.ts';
import { FIXED_PARTS, releaseParts } from './parts.ts';
import { type Outcome, runParts } from './runner.ts';

/** The state of a run, which is saved after each part. */
interface Progress {
  readonly seed: number;
  readonly outcomes: Record<string, Outcome>;
}

const SEED_MAX = 2 ** 30;

const [suite, ...args] = process.argv.slice(2);
const isRelease = suite === 'release';
const partsFor = isRelease ? releaseParts : () => FIXED_PARTS;
const file = join(ROOT, '.vitest-reports', `${suite}.json`);

const listed = partsFor(1);
const program = new Command(`npm run test:${suite} --`)
  .description(
    isRelease
      ? 'Runs what test:all leaves out, with fresh seeds. Needs root, an idle machine, and `.ci/install --long`.'
      : 'Runs the tests of CI, with fixed seeds. Needs `.ci/install`.',
  )
  .addArgument(new Argument('[part...]', 'run only these').choices(listed.map(({ name }) => name)))
  .option(
    '--continue',
    'keep the seed and results of the last run; without names, run the parts that have not passed',
  )
  .addHelpText(
    'after',
    `\n${table(
      ['part', 'runs'],
      listed.map(({ name, about }) => [name, about]),
    )}`,
  );
if (isRelease) program.option('--seed <number>', 'repeat the cases of an earlier run');
const options = program.parse(args, { from: 'user' }).opts<{ continue?: true; seed?: string }>();

function readProgress(): Progress {
  if (options.continue && options.seed) program.error('--continue keeps its seed; leave out --seed');
  if (options.continue && existsSync(file)) return JSON.parse(readFileSync(file, 'utf8'));
  const seed = Number(options.seed ?? randomInt(1, SEED_MAX));
  if (!Number.isInteger(seed) || seed < 1 || seed > SEED_MAX)
    program.error(`--seed is "${options.seed}", but must be a whole number from 1 to ${SEED_MAX}`);
  return { seed, outcomes: {} };
}

const { seed, outcomes } = readProgress();
const save = () => writeFileSync(file, JSON.stringify({ seed, outcomes } satisfies Progress));
const hasPassed = (name: string) => outcomes[name]?.result === 'passed';
const due = partsFor(seed).filter(({ name }) =>
  program.args.length > 0 ? program.args.includes(name) : !hasPassed(name),
);
const title = `test:${suite}${isRelease ? `, seed ${seed}` : ''}`;

mkdirSync(dirname(file), { recursive: true });
for (const { name } of due) delete outcomes[name];
save();
const isGreen = await runParts(title, due, ({ name }, outcome) => {
  outcomes[name] = outcome;
  save();
});

const rows = listed.map(({ name }) => {
  const { result = 'not run', seconds = '', busySeconds = '', commit = '' } = outcomes[name] ?? {};
  return [name, result, seconds, busySeconds, commit];
});
console.log(table(['part', 'result', '>seconds', '>processor', 'commit'], rows));
if (!listed.every(({ name }) => hasPassed(name)))
  console.log(`To run the rest: ${program.name()} --continue`);
process.exitCode = isGreen ? 0 : 1;
