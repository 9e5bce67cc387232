import { parseArgs } from 'node:util';
import { readFaults, runClusters } from './cluster/run.ts';
import { runConsensus } from './consensus/run.ts';
import { runCrowds } from './crowds/run.ts';
import { runHabits } from './habits/run.ts';
import { runOperations } from './operations/run.ts';
import { runLogins } from './rules/logins/run.ts';
import { runRules } from './rules/run.ts';
import { runSteering } from './steering/run.ts';

const HELP = `npm run sim -- [options]

Simulates one cluster per seed on virtual time. Prints each failed seed with a command that reproduces it.

  --seeds N      Number of seeds (default: 1000)
  --from N       First seed (default: 1)
  --pops N       Cluster size (default: drawn from the seed)
  --max-pops N   Skip seeds that draw a larger cluster; one of 100 PoPs takes minutes
  --faults LIST  Comma-separated faults, or none (default: drawn from the seed)
  --world NAME   Scope: cluster for whole PoPs (default), agreement for that protocol under attack,
                 steering for DNS under overload and partial failures,
                 rules for the harm that a cluster could do to a site, logins for the same with a drawn origin,
                 crowds for clients that overlap on files while origins break and machines run short,
                 habits for four weeks of daily and weekly peaks,
                 or operations for machines that come and go
  --kinds LIST   Comma-separated kinds of resources in the world rules (default: drawn from the seed)
  --basic        Draw no presets, folders or other twists in the worlds rules, logins and crowds
  --only REGEX   Count only the matching violations in the worlds logins and crowds
  --stories N    Number of violations whose shortest history those worlds print (default: 3)
  --shipped      Use the shipped epochs and a clock at normal speed in the world habits
  --blind        Switch forecasts off there
  --workers N    Number of processes (default: one per core)
  --verbose      Print a line of JSON per seed, and the logs of failed seeds
`;

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '1000' },
    from: { type: 'string', default: '1' },
    pops: { type: 'string' },
    'max-pops': { type: 'string' },
    faults: { type: 'string' },
    kinds: { type: 'string' },
    basic: { type: 'boolean', default: false },
    only: { type: 'string', default: '' },
    stories: { type: 'string', default: '3' },
    world: { type: 'string', default: 'cluster' },
    shipped: { type: 'boolean', default: false },
    blind: { type: 'boolean', default: false },
    workers: { type: 'string' },
    verbose: { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
});

const fail = (what: string): never => {
  process.stderr.write(`${what}\n`);
  process.exit(2);
};
const number = (name: string, text: string): number => {
  const value = Number(text);
  return Number.isSafeInteger(value) && value > 0 ? value : fail(`--${name} must be a positive integer`);
};
const optional = (name: 'pops' | 'max-pops' | 'workers') =>
  values[name] === undefined ? undefined : number(name, values[name]);

if (values.help) {
  process.stdout.write(HELP);
  process.exit(0);
}
const options = {
  seeds: number('seeds', values.seeds),
  from: number('from', values.from),
  pops: optional('pops'),
  basic: values.basic,
  verbose: values.verbose,
};
if (values.world === 'agreement') process.exitCode = runConsensus(options) > 0 ? 1 : 0;
else if (values.world === 'operations') process.exitCode = (await runOperations(options)) > 0 ? 1 : 0;
else if (values.world === 'habits') {
  const failed = await runHabits({
    ...options,
    hasShippedEpochs: values.shipped,
    hasForecasts: !values.blind,
  });
  process.exitCode = failed > 0 ? 1 : 0;
} else if (values.world === 'steering') process.exitCode = (await runSteering(options)) > 0 ? 1 : 0;
else if (values.world === 'logins' || values.world === 'crowds') {
  const stories = values.stories === '0' ? 0 : number('stories', values.stories);
  const run = values.world === 'logins' ? runLogins : runCrowds;
  process.exitCode = (await run({ ...options, only: new RegExp(values.only), stories })) > 0 ? 1 : 0;
} else if (values.world === 'rules') {
  const failed = await runRules({ ...options, kinds: values.kinds?.split(',') }).catch((error: Error) =>
    fail(error.message),
  );
  process.exitCode = failed > 0 ? 1 : 0;
} else if (values.world === 'cluster') {
  let faults: ReturnType<typeof readFaults> | undefined;
  try {
    faults = values.faults === undefined ? undefined : readFaults(values.faults);
  } catch (error) {
    fail((error as Error).message);
  }
  const failed = await runClusters({
    ...options,
    faults,
    maxPops: optional('max-pops'),
    workers: optional('workers'),
  });
  process.exitCode = failed > 0 ? 1 : 0;
} else fail('--world must be cluster, agreement, rules, logins, crowds, habits, operations or steering');
