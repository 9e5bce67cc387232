import { ALONE, CONTAINERS, filesWith, RELEASE_ONLY } from './files.ts';
import type { Part } from './runner.ts';

/** The first reporter prints the duration of each file. */
const REPORTERS = '--reporter=default --reporter=./test/suites/reporter.ts';
const VITEST = `vitest run ${REPORTERS}`;

/** Returns a command for vitest whose daemons run the bundle, which operators install, and which starts sooner than the sources. */
export const onBundle = (...args: readonly string[]): string =>
  `node --no-warnings .ci/package/bundle.ts && TEST_PROGRAM=node_modules/.cache/bundle/node/presage.js ${VITEST} ${args.join(' ')}`;

const SHORT = "--tagsFilter '!long'";

/** The parts of `npm run test:all`, which are the same for every commit. */
export const FIXED_PARTS: readonly Part[] = [
  { name: 'quick', about: 'npm test', command: `npm test -- ${REPORTERS}` },
  {
    name: 'system',
    about: 'Daemons with faults, the tutorials, the package, old data, and simulations',
    // In one run, the simulations compute while the system tests wait.
    command: onBundle(SHORT, '--project system --project sim --project compat'),
  },
  {
    name: 'heavy',
    about: 'Floods, kills, and many PoPs in one process',
    command: onBundle(SHORT, '--project heavy'),
  },
  { name: 'fuzz', about: 'Random input to all decoders', command: 'npm run fuzz -- --inputs 25000 --seed 1' },
];

/** Options for each world of the simulator. A cluster of 100 PoPs would take minutes. */
const WORLDS = {
  crowds: '--seeds 300',
  habits: '--seeds 2',
  logins: '--seeds 60',
  rules: '--seeds 30',
  cluster: '--seeds 40 --max-pops 30 --workers 1',
  agreement: '--seeds 300',
  operations: '--seeds 50',
  steering: '--seeds 20',
};

/** Returns the parts of `npm run test:release`. */
export function releaseParts(seed: number): Part[] {
  const seeded = (command: string) => `export TEST_SEED=${seed}; ${command}`;
  const long = filesWith(/^import .*\/support\/long\.ts';$/m);
  const drawing = filesWith(/^import .*(?:'fast-check'|\bSEED\b)/m).filter(
    (file) => !RELEASE_ONLY.includes(file) && !long.includes(file),
  );
  const { sim = [], heavy = [] } = Object.groupBy(long, (file) =>
    file.startsWith('test/sim/') ? 'sim' : 'heavy',
  );
  const { real = [], system = [] } = Object.groupBy(
    RELEASE_ONLY.filter((file) => ![...ALONE, ...CONTAINERS].includes(file)),
    (file) => (/\/(?:real|fronts)\//.test(file) ? 'real' : 'system'),
  );
  return [
    {
      name: 'properties',
      about: 'Tests that draw their cases',
      command: seeded(`${VITEST} ${drawing.join(' ')}`),
    },
    { name: 'real', about: 'Real software and fronts', command: seeded(onBundle(...real)) },
    { name: 'system', about: 'The other system tests', command: seeded(onBundle(...system)) },
    {
      name: 'scenarios',
      about: 'Long simulations, pinned seeds and mutations',
      command: seeded(`${VITEST} --tagsFilter long ${sim.join(' ')}`),
    },
    {
      name: 'heavy',
      about: '100 kills of the store, fifteen PoPs, spot checks and exhausted memory',
      // Fifteen PoPs in one process miss the deadlines of their handshakes unless it has a core.
      command: seeded(onBundle('--tagsFilter long --maxWorkers=1', ...heavy)),
    },
    {
      name: 'upgrade',
      about: 'A rolling upgrade of five PoPs, and large files between the releases',
      command: 'npm run test:upgrade',
    },
    {
      name: 'alone',
      about: 'Distances, players, steering and predictions, one file at a time',
      command: seeded(onBundle('--maxWorkers=1', ...ALONE)),
    },
    {
      name: 'containers',
      about: 'The .deb under systemd, the npm package, the image, Ansible, Compose and Kubernetes',
      command: onBundle('--maxWorkers=1', ...CONTAINERS),
      isSingle: true,
    },
    ...Object.entries(WORLDS).map(([world, options]) => ({
      name: `sim-${world}`,
      about: `The world ${world} of the simulator`,
      command: `npm run sim -- --world ${world} --from ${seed} ${options}`,
      isSingle: true,
    })),
    {
      name: 'fuzz',
      about: 'Random input to all decoders',
      command: `npm run fuzz -- --inputs 500000 --seed ${seed} --workers 1`,
      isSingle: true,
    },
  ];
}
