import { join } from 'node:path';
import { defineConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import { IN_CI, RELEASE_ONLY } from './test/suites/files.ts';

// The workers share the compile cache of the daemons, so each module has its types stripped only once.
process.env.NODE_COMPILE_CACHE ??= join(import.meta.dirname, 'node_modules/.cache/presage');

/** Files that take long although they are small. If one started last, the other workers would be idle. */
const SLOW =
  /\/(?:fronts\/\w+|real\/(?:applications|repositories)|seeds|rules\/rules|releases\/state|docs\/docs|package|exhaustion|theseus|churn|huge|migrations\/kill)\.test/;

/** Without earlier durations, as in CI, vitest runs project after project, and judges a file by its size. */
class SlowFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const rank = ({ moduleId }: TestSpecification) => Number(!SLOW.test(moduleId));
    return (await super.sort(files)).sort((a, b) => rank(a) - rank(b));
  }
}

/** Integration tests that replace modules. */
const ISOLATED = [
  'http/{extents-without-libc,origin-connections,reused-buffers}',
  'p2p/network/releases',
].map((files) => `test/integration/${files}.test.ts`);

/**
 * Files that flood, kill, fuzz, replay or start many PoPs, and those that change or measure their whole process. They would
 * add half to the time of `npm test`, so `npm run test:all` runs them.
 */
const HEAVY = [
  'integration/consensus/agreement/cluster',
  'integration/forecasting/accuracy',
  'integration/http/{checks/checks,extents,flood,soak,tls-writes,tls/acme-client,tolerance,whole-downloads}',
  'integration/p2p/{joining/joining,network/{admission,mesh,streams,wire}}',
  'integration/purge/invalidation/restart',
  'integration/storage/{full-store,kill,page-cache,replicas,segments-kill}',
  'property/{consensus/decision/transition,fuzz/decoders,sites/pairs}',
  'unit/{demand/simulate,http/index-names,placement/gain,placement/videos}',
].map((files) => `test/${files}.test.ts`);

/** One project per kind of test. The timeouts allow for a small, busy machine: only a hanging test reaches them. */
const project = (
  name: string,
  testTimeout: number,
  isolate = true,
  options: {
    include?: string[];
    exclude?: string[];
  } = {},
) => ({
  test: {
    name,
    include: [`test/${name}/**/*.test.ts`],
    ...options,
    tags: [{ name: 'long', description: 'Left to `npm run test:release`' }],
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
    expect: {
      poll: {
        timeout: Math.min(90_000, (2 * testTimeout) / 3),
        interval: ['system', 'compat', 'release'].includes(name) ? 150 : 50,
      },
    },
    pool: 'forks' as const,
    // Node loads the sources itself, as in a daemon. Vite's runner is slower, and needed only for `vi.mock`.
    experimental: { viteModuleRunner: name === 'isolated', nodeLoader: false },
  },
});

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
      project('heavy', 180_000, true, { include: HEAVY }),
      // Simulations only compute, so they take as many times longer as there are processes per core.
      project('sim', 900_000),
      project('e2e', 300_000),
      project('compat', 180_000),
      project('system', 600_000, true, { include: IN_CI }),
      project('release', 1_800_000, true, { include: RELEASE_ONLY }),
    ],
  },
});
