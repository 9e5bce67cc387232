import { join } from 'node:path';
import { defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { filesOutOfTurn } from './test/support/turns.ts';

// The workers share the compile cache of the daemons, so each module has its types stripped only once.
process.env.NODE_COMPILE_CACHE ??= join(import.meta.dirname, 'node_modules/.cache/presage');

/** Files that take long although they are small. If one started last, the other workers would be idle. */
const SLOW =
  /\/(real|fronts|docs|cluster|rules|consensus)\/[^/]+$|\/(demo|dashboard|install|faults|state|startup|acme|mission)\.test/;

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

/** Integration tests that replace modules or globals, or that count the memory or the open files of their process. */
const ISOLATED = [
  'http/{extents,extents-without-libc,flood,origin-connections,soak,tls-writes,tolerance,tls/acme-client}',
  'p2p/network/{releases,streams,wire}',
  'storage/page-cache',
].map((files) => `test/integration/${files}.test.ts`);

/** One project per kind of test. The timeouts allow for a small, busy machine: only a hanging test reaches them. */
const project = (
  name: string,
  testTimeout: number,
  isolate = true,
  files: { include?: string[]; exclude?: string[]; env?: Record<string, string> } = {},
) => ({
  test: {
    name,
    include: [`test/${name}/**/*.test.ts`],
    ...files,
    testTimeout,
    isolate,
    setupFiles: ['unit', 'property', 'integration', 'isolated'].includes(name)
      ? ['test/support/property-seed.ts']
      : [],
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

export default defineConfig({
  test: {
    // Two more than the cores of a small machine: end-to-end tests wait more than they compute.
    maxWorkers: 4,
    sequence: { sequencer: SlowFirst },
    projects: [
      // These files share processes, which saves importing the product again for each.
      project('unit', 30_000, false),
      project('property', 120_000, false),
      project('contract', 90_000, false),
      project('integration', 180_000, false, { exclude: ISOLATED }),
      // These get a process each.
      project('isolated', 180_000, true, { include: ISOLATED }),
      project('sim', 240_000, true, { exclude: LONG_FILES }),
      project('e2e', 300_000),
      project('compat', 180_000),
      project('system', 600_000, true, {
        exclude: [...filesOutOfTurn(process.env.TEST_TURN), ...LONG_FILES],
      }),
      project('long', 600_000, true, { include: LONG_FILES, env: LONG_ENV }),
    ],
  },
});
