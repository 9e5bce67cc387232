import { ALONE, CONTAINERS, filesWith, RELEASE_ONLY } from './files.ts';

export interface Part {
  readonly name: string;
  readonly about: string;
  /** A line for the shell, which runs in the root of the checkout. */
  readonly command: string;
}

/** The system tests run the bundle, which operators install, and which starts sooner than the sources. */
const ON_BUNDLE =
  'node --no-warnings .ci/package/bundle.ts && TEST_PROGRAM=node_modules/.cache/bundle/node/presage.js';
/** The first reporter prints the duration of each file. */
const REPORTERS = '--reporter=default --reporter=./test/suites/failures.ts';
const VITEST = `vitest run ${REPORTERS}`;

/** The parts of `npm run test:all`, which are the same for every commit. */
export const FIXED_PARTS: readonly Part[] = [
  { name: 'quick', about: 'npm test', command: `npm test -- ${REPORTERS}` },
  {
    name: 'system',
    about: 'Daemons with faults and other programs, tutorials, the package, old data, and simulations',
    // In one run, the simulations compute while the system tests wait.
    command: `${ON_BUNDLE} ${VITEST} --project system --project sim --project compat`,
  },
  {
    name: 'heavy',
    about: 'Floods, kills, and many PoPs in one process',
    command: `${ON_BUNDLE} ${VITEST} --project heavy`,
  },
  { name: 'upgrade', about: 'A short rolling upgrade', command: 'npm run test:upgrade -- --short' },
  { name: 'fuzz', about: 'Random input to all decoders', command: 'npm run fuzz -- --inputs 25000 --seed 1' },
];

/** Options for each world of the simulator. A cluster of 100 PoPs would take minutes. */
const WORLDS = {
  crowds: '--seeds 300',
  habits: '--seeds 2',
  logins: '--seeds 60',
  rules: '--seeds 30',
  cluster: '--seeds 40 --max-pops 30',
  agreement: '--seeds 300',
  operations: '--seeds 50',
  steering: '--seeds 20',
};

/** Returns the parts of `npm run test:release`. */
export function releaseParts(seed: number): Part[] {
  const left = new Set([...RELEASE_ONLY, ...filesWith(/^import \{[^}]*\bIS_LONG\b/m)]);
  /** Returns the command for the files with these prefixes that no earlier part has taken. */
  const long = (prefixes: readonly string[], flags = '') => {
    const files = [...left].filter((file) => prefixes.some((prefix) => file.startsWith(prefix)));
    for (const file of files) left.delete(file);
    return `${ON_BUNDLE} TEST_LONG=1 TEST_SEED=${seed} ${VITEST} ${flags}${files.join(' ')}`;
  };
  const drawing = filesWith(/^import .*(?:'fast-check'|\bSEED\b)/m).filter((file) => !left.has(file));
  return [
    {
      name: 'properties',
      about: 'Tests that draw their cases',
      command: `TEST_SEED=${seed} ${VITEST} ${drawing.join(' ')}`,
    },
    {
      name: 'fuzz',
      about: 'Random input to all decoders',
      command: `npm run fuzz -- --inputs 500000 --seed ${seed}`,
    },
    ...Object.entries(WORLDS).map(([world, options]) => ({
      name: `sim-${world}`,
      about: `The world ${world} of the simulator`,
      command: `npm run sim -- --world ${world} --from ${seed} ${options}`,
    })),
    {
      name: 'upgrade',
      about: 'A rolling upgrade of five PoPs, and large files between the releases',
      command: 'npm run test:upgrade',
    },
    {
      name: 'bundle',
      about: 'The end-to-end tests on the bundle',
      command: `${ON_BUNDLE} ${VITEST} --project e2e`,
    },
    {
      name: 'containers',
      about: 'The .deb under systemd, the npm package, the image, Ansible, Compose and Kubernetes',
      command: long(CONTAINERS, '--maxWorkers=1 '),
    },
    {
      name: 'alone',
      about: 'Distances, players, steering and predictions, one file at a time',
      command: long(ALONE, '--maxWorkers=1 '),
    },
    {
      name: 'real',
      about: 'Real software and fronts',
      command: long(['test/system/real/', 'test/system/fronts/']),
    },
    { name: 'system', about: 'The other long system tests', command: long(['test/system/']) },
    {
      name: 'scenarios',
      about: 'Long simulations, pinned seeds and mutations',
      command: long(['test/sim/']),
    },
    {
      name: 'heavy',
      about: '100 kills of the store, fifteen PoPs, and spot checks',
      // Fifteen PoPs in one process miss the deadlines of their handshakes unless it has a core.
      command: long(['test/'], '--maxWorkers=1 '),
    },
  ];
}
