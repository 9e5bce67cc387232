import { join } from 'node:path';
import { defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { filesOutOfTurn } from './test/support/turns.ts';

// The workers share the compile cache of the daemons, so each module has its types stripped only once.
process.env.NODE_COMPILE_CACHE ??= join(import.meta.dirname, 'node_modules/.cache/presage');

/** Files that take long although they are small. If one started last, the other workers would be idle. */
const SLOW =
  /\/(real|fronts|docs|cluster|rules|consensus)\/[^/]+$|\/(demo|dashboard|install|faults|state|startup|acme|mission|steering|first-requests)\.test/;

/** Without earlier durations, as in CI, vitest runs project after project, and judges a file by its size. */
class SlowFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rank = ({ moduleId, project }: TestSpecification) =>
      project.name === 'long'
        ? -1
        : Number(!(['system', 'sim', 'compat'].includes(project.name) && SLOW.test(moduleId)));
    return (await super.sort(files)).sort((a, b) => rank(a) - rank(b));
  }
}

/** Integration tests that replace modules. */
const ISOLATED = ['http/{extents-without-libc,origin-connections}', 'p2p/network/releases'].map(
  (files) => `test/integration/${files}.test.ts`,
);

/**
 * Files that flood, kill, fuzz, replay or start many PoPs, and those that change or measure their whole process. They would
 * add half to the time of `npm test`, so `npm run test:system` runs them.
 */
const HEAVY = [
  'integration/consensus/agreement/cluster',
  'integration/forecasting/accuracy',
  'integration/http/{checks/checks,extents,flood,soak,tls-writes,tls/acme-client,tolerance,whole-downloads}',
  'integration/p2p/{joining/joining,network/{admission,mesh,streams,wire}}',
  'integration/purge/invalidation/restart',
  'integration/storage/{full-store,kill,page-cache,replicas,segments-kill}',
  'property/{consensus/decision/transition,fuzz/decoders}',
  'unit/{demand/simulate,http/index-names}',
].map((files) => `test/${files}.test.ts`);

/** One project per kind of test. The timeouts allow for a small, busy machine: only a hanging test reaches them. */
const project = (
  name: string,
  testTimeout: number,
  isolate = true,
  options: {
    include?: string[];
    exclude?: string[];
    env?: Record<string, string>;
    sequence?: { groupOrder: number };
  } = {},
) => ({
  test: {
    name,
    include: [`test/${name}/**/*.test.ts`],
    ...options,
    testTimeout,
    isolate,
    setupFiles: [
      'test/support/compile-cache.ts',
      ...(['unit', 'property', 'integration', 'isolated', 'heavy'].includes(name)
        ? ['test/support/property-seed.ts']
        : []),
    ],
    hookTimeout: testTimeout,
    // Polling a daemon costs much more than polling an object.
    expect: { poll: { timeout: 20_000, interval: ['system', 'compat', 'long'].includes(name) ? 150 : 50 } },
    pool: 'forks' as const,
    // Node loads the sources itself, as in a daemon. Vite's runner is slower, and needed only for `vi.mock`.
    experimental: { viteModuleRunner: name === 'isolated', nodeLoader: false },
  },
});

/** The file whose long tests `.ci/run` has chosen. Its cases take turns by a number that is independent of that choice. */
const LONG_FILES = process.env.TEST_LONG_FILE ? [process.env.TEST_LONG_FILE] : [];
const LONG_ENV = { TEST_LONG: '1', TEST_TURN: process.env.TEST_LONG_TURN ?? 'all' };

/**
 * Beside the dozens of processes of the system tests, a process gets a fifth of a core. If it runs fifteen PoPs, their
 * handshakes miss their deadline. So such tests wait for the others.
 */
const AFTERWARDS = { sequence: { groupOrder: 1 } };

export default defineConfig({
  test: {
    // Two more than the cores of a small machine: end-to-end tests wait more than they compute.
    maxWorkers: 4,
    sequence: { sequencer: SlowFirst },
    projects: [
      // These files share processes, which saves importing the product again for each.
      project('unit', 30_000, false, { exclude: HEAVY }),
      project('property', 120_000, false, { exclude: HEAVY }),
      project('contract', 90_000, false),
      project('integration', 180_000, false, { exclude: [...ISOLATED, ...HEAVY] }),
      // These get a process each.
      project('isolated', 180_000, true, { include: ISOLATED }),
      project('heavy', 180_000, true, { include: HEAVY, exclude: LONG_FILES, ...AFTERWARDS }),
      project('sim', 240_000, true, { exclude: LONG_FILES }),
      project('e2e', 300_000),
      project('compat', 180_000),
      project('system', 600_000, true, {
        exclude: [...filesOutOfTurn(process.env.TEST_TURN), ...LONG_FILES],
      }),
      project('long', 600_000, true, {
        include: LONG_FILES,
        env: LONG_ENV,
        ...(LONG_FILES[0]?.startsWith('test/integration/') && AFTERWARDS),
      }),
    ],
  },
});
